//! Comparing replicas with their primaries.

mod healing;
mod verify;
