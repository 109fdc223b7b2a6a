//! Time series beyond single commands.

mod rules;
mod label_queries;
