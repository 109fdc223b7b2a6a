//! Finds the Redis and Valkey servers that tests compare with.
//!
//! CI installs Debian's `redis-server`, Redis 8.8 and Valkey. A test that needs one of them and does not find it fails in CI,
//! and elsewhere prints what it skipped. Redis 8.2 and 8.10 are optional additions.

use std::path::PathBuf;

use super::server::{Server, find_in_path};
use super::tool::report_if_missing;

impl Server {
    /// `redis-server` in PATH, if it is installed.
    pub fn redis() -> Option<Server> {
        find_in_path("redis-server").map(Server::Reference)
    }

    /// Redis 8.2, if `ALMANDINE_PEER_REDIS82` names it.
    pub fn redis82() -> Option<Server> {
        from_variable("ALMANDINE_PEER_REDIS82")
    }

    /// Redis 8.8, if `ALMANDINE_PEER_REDIS88` names it.
    pub fn redis88() -> Option<Server> {
        from_variable("ALMANDINE_PEER_REDIS88")
    }

    /// Redis 8.10, if `ALMANDINE_PEER_REDIS810` names it.
    pub fn redis810() -> Option<Server> {
        from_variable("ALMANDINE_PEER_REDIS810")
    }

    /// Valkey, if `ALMANDINE_PEER_VALKEY` names it.
    pub fn valkey() -> Option<Server> {
        from_variable("ALMANDINE_PEER_VALKEY")
    }

    /// `redis-server` in PATH, for a test.
    ///
    /// # Panics
    /// If it is missing and `CI` is set.
    pub fn redis_if_installed() -> Option<Server> {
        report_if_missing(Server::redis(), "redis-server")
    }

    /// Redis 8.10, or else Redis 8.8, for a test.
    ///
    /// # Panics
    /// If both are missing and `CI` is set.
    pub fn newest_redis_if_installed() -> Option<Server> {
        let newest = Server::redis810().or_else(Server::redis88);
        report_if_missing(newest, "Redis 8.8 (ALMANDINE_PEER_REDIS88)")
    }

    /// Almandine and the newest Redis, for a test that must pass on both.
    pub fn ours_and_newest_redis() -> impl Iterator<Item = Server> {
        std::iter::once(Server::Almandine).chain(Server::newest_redis_if_installed())
    }

    /// Valkey, for a test.
    ///
    /// # Panics
    /// If it is missing and `CI` is set.
    pub fn valkey_if_installed() -> Option<Server> {
        report_if_missing(Server::valkey(), "Valkey (ALMANDINE_PEER_VALKEY)")
    }

    /// Every Redis 8 and Valkey that a variable names.
    ///
    /// # Panics
    /// If Valkey is missing, or both Redis 8.8 and 8.10, and `CI` is set.
    pub fn newer_peers() -> Vec<Server> {
        let peers = [
            Server::redis82(),
            Server::redis88(),
            Server::newest_redis_if_installed(),
            Server::valkey_if_installed(),
        ];
        let mut peers: Vec<Server> = peers.into_iter().flatten().collect();
        peers.dedup();
        peers
    }

    /// `redis-server` in PATH, followed by [`Server::newer_peers`].
    ///
    /// # Panics
    /// If a required server is missing and `CI` is set.
    pub fn peers() -> Vec<Server> {
        let redis = Server::redis_if_installed().into_iter();
        redis.chain(Server::newer_peers()).collect()
    }
}

fn from_variable(variable: &str) -> Option<Server> {
    std::env::var_os(variable).map(|path| Server::Reference(PathBuf::from(path)))
}
