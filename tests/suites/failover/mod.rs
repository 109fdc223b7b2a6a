//! What clients see during failovers.

mod under_load;
mod linearizability;
mod consistency;
