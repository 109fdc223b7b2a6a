//! Containers, byte buffers and algorithms that know no data type and no key.

pub mod access;
#[cfg(target_arch = "x86_64")]
pub(crate) mod avx2;
pub mod bits;
pub mod blob;
pub mod compaction;
pub(crate) mod cow_box;
pub mod glob;
pub(crate) mod integer;
pub mod long_string;
pub mod member;
pub(crate) mod murmur;
pub mod pair;
pub mod prefetch;
pub mod regex;
pub mod rng;
pub mod string;
pub mod table;
pub mod table_stats;
pub mod tree;
pub(crate) mod varint;
pub mod work;
