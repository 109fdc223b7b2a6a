//! The manual.

mod tables_and_links;
mod examples;
