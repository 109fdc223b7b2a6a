//! Closes idle clients, clients that exceed their output buffer limit, and those whose token has expired.
//! `ListenerActor` checks once a second.

use std::sync::atomic::Ordering;

use almandine_catalog::params::Params;
use almandine_engine::clients::{Client, Peer};
use almandine_engine::node::Node;
use tracing::debug;

/// Closes the clients that have exceeded `timeout` or `client-output-buffer-limit`.
pub(in crate::actors) fn close_overdue(node: &Node, now_ms: i64) {
    let params = node.params();
    for client in node
        .clients
        .direct()
        .into_iter()
        .chain(node.clients.entries())
    {
        if has_expired_token(node, &client, now_ms) {
            debug!(client = client.id, "Closing client whose token has expired");
            client.kill();
            continue;
        }
        // Replication links have separate timeouts.
        if client.profile().peer != Peer::Client {
            continue;
        }
        if is_idle(&client, &params, now_ms) {
            debug!(client = client.id, "Closing idle client");
            client.kill();
        } else if exceeds_output_limit(&client, &params, now_ms) {
            debug!(
                client = client.id,
                "Closing client that exceeded its output buffer limit"
            );
            client.kill();
        }
    }
}

/// A link cannot send a newer token. It may finish its snapshot, which could otherwise start again for ever.
fn has_expired_token(node: &Node, client: &Client, now_ms: i64) -> bool {
    let expires_ms = client.profile().token.as_ref().map(|it| it.expires_ms);
    expires_ms.is_some_and(|at| at <= now_ms) && !node.replication.awaits_snapshot(client.id)
}

/// Returns whether the client has exceeded `timeout`.
fn is_idle(client: &Client, params: &Params, now_ms: i64) -> bool {
    params.timeout > 0 && is_idle_for(client, params.timeout, now_ms)
}

/// Blocked and subscribed clients are never idle.
pub(super) fn is_idle_for(client: &Client, seconds: u64, now_ms: i64) -> bool {
    let idle_ms = now_ms - client.active_ms.load(Ordering::Relaxed);
    if !exceeds(idle_ms, seconds) {
        return false;
    }
    let profile = client.profile();
    !profile.blocked && !profile.is_subscribed()
}

/// Returns whether the client has exceeded `client-output-buffer-limit`. The connection checks the hard limit and
/// starts the soft limit's timer when it sends, but the limits may have been lowered since.
fn exceeds_output_limit(client: &Client, params: &Params, now_ms: i64) -> bool {
    let unread = client.output_buffer.load(Ordering::Relaxed);
    let since = &client.over_soft_limit_since_ms;
    if unread == 0 {
        since.store(0, Ordering::Relaxed);
        return false;
    }
    let limit = params.output_limit(client.profile().is_subscribed());
    if limit.hard > 0 && unread > limit.hard {
        return true;
    }
    if limit.soft == 0 || unread <= limit.soft {
        since.store(0, Ordering::Relaxed);
        return false;
    }
    let started = since.compare_exchange(0, now_ms, Ordering::Relaxed, Ordering::Relaxed);
    started.is_err_and(|since| exceeds(now_ms - since, limit.soft_seconds))
}

fn exceeds(duration_ms: i64, seconds: u64) -> bool {
    u64::try_from(duration_ms).is_ok_and(|ms| ms > seconds.saturating_mul(1000))
}

#[cfg(test)]
mod tests {
    use almandine_engine::clients::Identity;

    use super::*;

    fn client() -> Client {
        let identity = Identity {
            id: 1,
            peer: "127.0.0.1:1".into(),
            local: "127.0.0.1:2".into(),
            fd: 3,
            worker: 0,
        };
        Client::new(identity, None)
    }

    #[test]
    fn blocked_and_subscribed_clients_are_not_idle() {
        let client = client();
        client.active_ms.store(10_000, Ordering::Relaxed);
        let params = Params {
            timeout: 5,
            ..Params::default()
        };
        assert!(!is_idle(&client, &params, 15_000));
        assert!(is_idle(&client, &params, 15_001));
        assert!(!is_idle(&client, &Params::default(), i64::MAX));
        client.profile().blocked = true;
        assert!(!is_idle(&client, &params, 60_000));
        client.profile().blocked = false;
        // The counts of subscribed channels, patterns and shard channels.
        client.profile().subscriptions = [0, 1, 0];
        assert!(!is_idle(&client, &params, 60_000));
    }

    #[test]
    fn soft_limit_depends_on_client_class() {
        let client = client();
        let params = Params::default();
        client.profile().subscriptions = [1, 0, 0];
        client.output_buffer.store(8 << 20, Ordering::Relaxed);
        assert!(!exceeds_output_limit(&client, &params, 1));
        assert!(!exceeds_output_limit(&client, &params, i64::MAX));
        client.output_buffer.store((8 << 20) + 1, Ordering::Relaxed);
        assert!(!exceeds_output_limit(&client, &params, 1));
        assert!(!exceeds_output_limit(&client, &params, 60_001));
        assert!(exceeds_output_limit(&client, &params, 60_002));
        client.profile().subscriptions = [0; 3];
        assert!(!exceeds_output_limit(&client, &params, i64::MAX));
    }

    #[test]
    fn lowered_hard_limit_applies_to_queued_output() {
        let client = client();
        client.output_buffer.store(1000, Ordering::Relaxed);
        let mut params = Params::default();
        assert!(!exceeds_output_limit(&client, &params, 1));
        params.client_output_buffer_limit.normal.hard = 999;
        assert!(exceeds_output_limit(&client, &params, 1));
    }
}
