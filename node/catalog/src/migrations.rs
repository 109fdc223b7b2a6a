//! Recognises the errors that a valid command can get from the stored data.
//!
//! A release up to 0.4.0 could journal a write whose replay has another result, so that a later command finds a key
//! missing, or with another type. Its AOFs and recordings must still be usable, so the engine's loader
//! and that of the tools skip such a command.

/// Parts of those errors, in lowercase.
const DATA_ERRORS: &[&str] = &[
    // The key is missing, exists, or has another type.
    "wrongtype",
    "wrong redis type",
    "busykey",
    "no such",
    "exist",
    "not found",
    "this module key",
    // Strings, lists, hashes and sorted sets.
    "invalidobj",
    "err value is not an integer",
    "hash value is not a",
    "is not a number",
    "overflow",
    "index out of",
    "converted into double",
    "requested zset member",
    // Streams.
    "nogroup",
    "busygroup",
    "smaller than the target stream",
    "exhausted",
    // JSON documents, filters, sketches and vector sets.
    "created at the root",
    "wrong static path",
    "is full",
    "load chunk",
    "received bad data",
    "invalid position",
    "is not equal",
    "mismatch",
    // Time series.
    "not a tsdb key",
    "error at upsert",
    "key already has a",
    "older than retention",
    "beyond the series retention",
];

/// Returns whether the data may have caused `error`. Any other error may mean that the node does not understand the command.
pub fn is_data_error(error: &str) -> bool {
    let error = error.to_ascii_lowercase();
    DATA_ERRORS.iter().any(|part| error.contains(part))
}
