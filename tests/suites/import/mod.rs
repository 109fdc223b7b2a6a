//! `almandine import`.

mod garnet;
mod search;
pub(crate) mod servers;
