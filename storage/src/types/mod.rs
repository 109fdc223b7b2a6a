//! The data types, with their encodings in memory. `collection` lists them, and is their interface to the rest.

pub mod array;
pub(crate) mod collection;
pub(crate) mod encode_cursor;
pub mod hash;
pub mod hyperloglog;
pub mod intset;
pub mod json;
pub mod list;
pub mod listpack;
pub(crate) mod node_deque;
pub(crate) mod packed;
pub mod path_hash;
pub mod probabilistic;
pub mod set;
pub mod stream;
pub mod suggestions;
pub(crate) mod tagged;
pub mod thresholds;
pub mod time_series;
pub mod value;
pub mod vector;
pub mod zset;
