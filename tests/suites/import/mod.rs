//! `almandine import`.

pub(crate) mod servers;
mod garnet;
mod search;
