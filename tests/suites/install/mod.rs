//! Packages, containers and the Helm chart.

mod containers;
mod kubernetes;
mod packages;
mod revisions;
