//! The part of the quick tier that starts the server or reads the repository. A test belongs here if it covers one of the
//! product's main promises within seconds, and needs no outside program. All others belong in `suites`.
#![cfg(test)]

mod connections;
mod consistency;
mod docs;
mod failovers;
mod golden;
mod kills;
mod tidy;
