//! Time series beyond single commands.
//!
//! Time series exist in none of the peers. `compare_time_series/run.py` compares a node with a Redis Stack 7.4 that you
//! start, by hand only. Its `tests/compare_time_series/tolerated.py` lists the accepted differences.

mod label_queries;
mod rules;
