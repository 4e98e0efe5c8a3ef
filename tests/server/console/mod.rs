//! The web console.

mod access;
mod figures;
mod navigation;
mod overview;
pub mod pages;
mod wording;
