//! Time series beyond single commands.

mod label_queries;
mod rules;
