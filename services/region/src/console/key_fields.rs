//! The form fields that identify a record.

use super::form::Form;

/// The record that a form refers to.
pub struct Meant<'a> {
    pub topic: &'a str,
    /// Empty: `default`.
    pub group: &'a str,
    pub key: &'a str,
}

impl<'a> Meant<'a> {
    pub fn of(form: &'a Form) -> Self {
        Self { topic: form.get("topic").trim(), group: form.get("group"), key: form.get("key") }
    }

    pub fn group(&self) -> Option<String> {
        Some(self.group.to_owned()).filter(|group| !group.is_empty())
    }
}
