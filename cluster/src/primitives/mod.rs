//! Identifiers, slots, versions and encodings, which depend on no state of the cluster.

pub(crate) mod encoding;
pub mod id;
pub(crate) mod id_generator;
pub mod location;
pub(crate) mod named_fields;
pub mod planted;
pub mod slot;
pub mod version;
