//! What clients see during failovers.

mod linearizability;
pub(crate) mod regions;
mod under_load;
