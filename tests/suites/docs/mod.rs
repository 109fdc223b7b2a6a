//! The manual.

mod examples;
pub(crate) mod tables_and_links;
