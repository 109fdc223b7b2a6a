//! Gives a primary's successor something else than the primary has. Then either `status` names the difference and the
//! planned step refuses, or the application notices nothing after that step.

mod application;
mod foreign;
mod pair;
mod parameters;
mod resources;
mod uncompared;
mod values;
