//! The manual.

mod examples;
mod tables_and_links;
