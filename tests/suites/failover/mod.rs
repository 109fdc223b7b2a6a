//! What clients see during failovers.
//!
//! `src/failovers` describes what the writers check. An unreplicated write may be lost only if it was acknowledged at
//! most 500 ms before the fault, or after it. A partitioned primary must accept no write that is sent more than 500 ms,
//! the length of its lease, after its last link broke.

mod linearizability;
pub(crate) mod regions;
mod under_load;
