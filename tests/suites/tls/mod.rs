//! TLS for clients, replication and the cluster bus.

mod bus;
mod certificates;
mod clients;
mod handshakes;
mod replication;
mod self_signed;
