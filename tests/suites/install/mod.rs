//! Packages, containers and the Helm chart.
//!
//! `packages.rs` installs, upgrades and purges the Debian package in a temporary root. A script stands in for systemd,
//! with the unit's commands, user and writable paths.
//!
//! `containers.rs` runs the services of `deploy/compose.yaml` as processes in network namespaces, and starts nodes with
//! a preloaded library that applies the rules of NFS.

mod containers;
mod kubernetes;
mod packages;
mod revisions;
