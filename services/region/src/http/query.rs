//! Parses query strings, and rejects unknown and duplicate parameters. Keys are never sent in a query string.

use actix_web::HttpRequest;
use actix_web::web::Query;

use crate::http::problem::{Code, Problem};

/// The parameters of one request.
pub struct Params {
    pairs: Vec<(String, String)>,
}

impl Params {
    /// Parses the query string. Fails if a name is not in `known` or appears twice.
    pub fn read(request: &HttpRequest, known: &[&str]) -> Result<Self, Problem> {
        Self::checked(pairs(request.query_string())?, known)
    }

    /// Like [`Params::read`], but ignores other names, which mail and chat programs add to the links of pages.
    pub fn read_known(request: &HttpRequest, known: &[&str]) -> Result<Self, Problem> {
        Self::checked(pairs(request.query_string())?.into_iter().filter(|(name, _)| known.contains(&name.as_str())).collect(), known)
    }

    fn checked(pairs: Vec<(String, String)>, known: &[&str]) -> Result<Self, Problem> {
        for (i, (name, _)) in pairs.iter().enumerate() {
            if !known.contains(&name.as_str()) {
                // Do not echo the name, because a caller may have put a key there.
                return Err(Problem::new(
                    Code::InvalidField,
                    format!("unknown query parameter; allowed parameters: [{}]", known.join(", ")),
                ));
            }
            if pairs.iter().take(i).any(|(other, _)| other == name) {
                return Err(parameter(name, "appears more than once"));
            }
        }
        Ok(Self { pairs })
    }

    /// Returns the value of a parameter. An empty value counts as absent.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.pairs.iter().find(|(n, v)| n == name && !v.is_empty()).map(|(_, v)| v.as_str())
    }

    /// Returns the names and values.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.pairs.iter().filter(|(_, value)| !value.is_empty()).map(|(name, value)| (name.as_str(), value.as_str()))
    }

    /// Returns the page size from `limit`: 1 to 1,000, and 100 by default.
    pub fn limit(&self) -> Result<usize, Problem> {
        const MAX: usize = 1000;
        let Some(text) = self.get("limit") else { return Ok(100) };
        text.parse()
            .ok()
            .filter(|n| (1..=MAX).contains(n))
            .ok_or_else(|| parameter("limit", format_args!("must be between 1 and {MAX}")).with("min", 1).with("max", MAX))
    }
}

/// Decodes a query string.
pub fn pairs(query: &str) -> Result<Vec<(String, String)>, Problem> {
    Query::from_query(query).map(Query::into_inner).map_err(|_| Problem::new(Code::MalformedRequest, "the query string is malformed"))
}

/// Returns the problem for an invalid query parameter.
pub fn parameter(name: &str, detail: impl std::fmt::Display) -> Problem {
    Problem::new(Code::InvalidField, format!("query parameter {name} {detail}")).with("parameter", name)
}
