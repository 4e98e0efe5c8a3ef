//! Counts keys that import without an error but are unlikely to match what consumers send.

/// The counts of one pass over a file.
pub struct Warnings {
    /// `<region>:`, if `--region` adds it.
    prefix: Option<String>,
    is_pinned: bool,
    prefixed: u64,
}

impl Warnings {
    pub fn new(region: Option<&str>, is_pinned: bool) -> Self {
        Self { prefix: region.map(|region| format!("{region}:")), is_pinned, prefixed: 0 }
    }

    pub fn reset(&mut self) {
        self.prefixed = 0;
    }

    /// Takes a key as it is in the file.
    pub fn inspect(&mut self, key: &str) {
        self.prefixed += u64::from(self.prefix.as_ref().is_some_and(|prefix| key.starts_with(prefix)));
    }

    pub fn texts(&self) -> impl Iterator<Item = String> {
        let (Self { prefixed, .. }, prefix) = (self, self.prefix.as_deref().unwrap_or_default());
        let all = [
            (*prefixed > 0, format!("{prefixed} of the keys already begin with {prefix} and get it twice; omit --region")),
            (
                self.is_pinned && !prefix.is_empty(),
                format!("the topic is pinned, so consumers must also send {prefix}; else omit --region"),
            ),
        ];
        all.into_iter().filter(|(applies, _)| *applies).map(|(_, text)| format!("warning: {text}"))
    }
}
