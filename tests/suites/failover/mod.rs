//! What clients see during failovers.

mod linearizability;
mod under_load;
