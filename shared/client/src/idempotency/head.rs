//! A framework-independent view of a request.

/// The method, target and headers of a request.
// No `Debug`: the headers contain credentials.
pub struct RequestHead<'a> {
    pub(super) method: &'a str,
    pub(super) target: &'a str,
    pub(super) headers: Vec<(&'a str, &'a [u8])>,
}

impl<'a> RequestHead<'a> {
    /// `target` is the path and query as the application receives them, without decoding.
    pub fn new(method: &'a str, target: &'a str, headers: impl IntoIterator<Item = (&'a str, &'a [u8])>) -> Self {
        Self { method, target, headers: headers.into_iter().collect() }
    }

    pub(super) fn header_values(&self, name: &str) -> impl Iterator<Item = &'a [u8]> {
        self.headers.iter().filter(move |(other, _)| other.eq_ignore_ascii_case(name)).map(|(_, value)| *value)
    }

    pub(super) fn header_texts(&self, name: &str) -> impl Iterator<Item = &'a str> {
        self.header_values(name).filter_map(|value| std::str::from_utf8(value).ok())
    }

    pub(super) fn path(&self) -> &'a str {
        self.target.split_once('?').map_or(self.target, |(path, _)| path)
    }

    /// Makes `/orders` and `/orders/` the same request. Frameworks redirect from one to the other, and a retry starts again at the URL
    /// before the redirect.
    pub(super) fn target_without_trailing_slash(&self) -> String {
        let (path, query) = self.target.split_at(self.path().len());
        format!("{}{query}", path.strip_suffix('/').filter(|path| !path.is_empty()).unwrap_or(path))
    }

    pub(super) fn multipart_boundary(&self) -> Option<&'a str> {
        let mut parts = self.header_texts("content-type").next()?.split(';');
        let (kind, _) = parts.next()?.trim().split_once('/')?;
        let (_, value) = parts.filter_map(|part| part.split_once('=')).find(|(name, _)| name.trim().eq_ignore_ascii_case("boundary"))?;
        Some(value.trim().trim_matches('"')).filter(|boundary| kind.eq_ignore_ascii_case("multipart") && !boundary.is_empty())
    }
}

/// Removes the `?` of an empty query, because not every server can distinguish an empty query from none.
pub fn without_empty_query(target: &str) -> &str {
    target.strip_suffix('?').filter(|path| !path.contains('?')).unwrap_or(target)
}
