//! What is stored in files, and the file system below it.

pub mod aof;
pub mod disk;
pub(crate) mod key_encoder;
pub mod meta_store;
pub mod rdb;
pub mod serialized;
