//! The form fields that identify a key in the console: its topic, its group and the key itself.

use dedup_client::idempotency::KeyScope;

use super::form::Form;
use super::links;

/// The key that a form refers to.
#[derive(Default)]
pub struct KeyFields<'a> {
    pub topic: &'a str,
    /// An empty string means the group `default`.
    pub group: &'a str,
    pub key: &'a str,
    /// Whether the visitor has requested the stored result, which can contain tokens and personal data.
    pub with_result: bool,
}

impl<'a> KeyFields<'a> {
    pub fn of(form: &'a Form) -> Self {
        Self { topic: form.get("topic").trim(), group: form.get("group"), key: form.get("key"), with_result: form.get("show") == "result" }
    }

    /// Returns the address of the key's page.
    pub fn link(&self) -> String {
        links::key(self.topic, self.group, self.key)
    }

    pub fn group(&self) -> Option<String> {
        Some(self.group.to_owned()).filter(|group| !group.is_empty())
    }
}

/// Returns the key to look up. `dedup proxy` and the HTTP middlewares combine a request's key with its path or caller, so the search
/// form accepts those too.
pub fn searched_key(form: &Form) -> String {
    let field = |name| Some(form.get(name).trim()).filter(|value| !value.is_empty());
    let method = field("method").unwrap_or("POST").to_ascii_uppercase();
    let endpoint = field("path").map(|path| (method.as_str(), path));
    KeyScope { region: field("region"), caller: field("caller"), endpoint }.lookup_key(form.get("key"))
}
