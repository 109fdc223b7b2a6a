//! Packages, containers and the Helm chart.

mod containers;
mod packages;
mod kubernetes;
