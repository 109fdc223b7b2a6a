//! Protection against cross-protocol scripting. A web page can make a browser send an HTTP request whose body lines
//! would run as inline commands. A connection that sends `POST` or `Host:` is closed without a reply.

use almandine_catalog::Args;
use tracing::warn;

use crate::clients::session::Session;

/// Keeps an attacker from flooding the log.
const WARNING_INTERVAL_MS: i64 = 60_000;

/// Logs a warning at most once a minute.
#[derive(Debug, Default)]
pub(in crate::execution) struct CrossProtocolWarning {
    warned_ms: Option<i64>,
}

/// Whether the request is an HTTP line that no Redis client sends.
pub(in crate::execution) fn is_http(args: Args<'_>) -> bool {
    args.is(0, "post") || args.is(0, "host:")
}

impl CrossProtocolWarning {
    pub(in crate::execution) fn log(&mut self, session: &Session, now_ms: i64) {
        let is_due = |warned: i64| now_ms - warned >= WARNING_INTERVAL_MS;
        if !self.warned_ms.is_none_or(is_due) {
            return;
        }
        self.warned_ms = Some(now_ms);
        warn!(
            peer = session.client.peer,
            "Possible SECURITY ATTACK detected. Closed a connection that sent an HTTP request. A web page may be \
             using a browser to reach this port."
        );
    }
}
