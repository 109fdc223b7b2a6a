//! Comparing replicas with their primaries.

mod verify;
mod healing;
