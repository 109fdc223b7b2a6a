//! Deliberate faults in the code, which prove that the simulators would find real ones. A release build has none.

pub mod planted;
pub mod switches;
