//! What clients see during failovers.

mod consistency;
mod linearizability;
mod under_load;
