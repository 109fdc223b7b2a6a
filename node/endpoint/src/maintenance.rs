//! Redis's maintenance notifications, which the entry node handles itself.

use almandine_catalog::Args;
use almandine_protocol::{Reply, Version};

#[derive(Debug, Default)]
pub(crate) struct Maintenance {
    wish: Wish,
}

/// What the client wants to receive before this node stops.
#[derive(Debug, Clone, Copy, Default)]
enum Wish {
    #[default]
    Nothing,
    Notification,
    /// A notification with the address of another server, which only the client's load balancer could choose.
    Address,
}

impl Maintenance {
    pub(crate) fn is_request(args: Args<'_>) -> bool {
        args.is(0, "client") && args.is(1, "maint_notifications")
    }

    /// Runs `CLIENT MAINT_NOTIFICATIONS ON|OFF [name value]...`.
    pub(crate) fn configure(&mut self, args: Args<'_>, out: &mut Vec<u8>) {
        let mut reply = Reply::new(out, Version::Resp2);
        if args.len().is_multiple_of(2) || !(args.is(2, "on") || args.is(2, "off")) {
            return reply.error(b"ERR syntax error");
        }
        let wants_address = (3..args.len())
            .step_by(2)
            .any(|at| args.is(at, "moving-endpoint-type") && !args.is(at + 1, "none"));
        self.wish = match (args.is(2, "on"), wants_address) {
            (false, _) => Wish::Nothing,
            (true, false) => Wish::Notification,
            (true, true) => Wish::Address,
        };
        reply.ok();
    }

    /// Tells the client to reconnect to its configured address, if it has asked for that. Returns whether it has.
    pub(crate) fn announce_move(
        &self,
        id: u32,
        seconds: u64,
        library: &[u8],
        out: &mut Vec<u8>,
    ) -> bool {
        let is_wanted = match self.wish {
            Wish::Nothing => false,
            Wish::Notification => true,
            // It accepts a notification without the address. node-redis fails an assertion, which ends the application.
            Wish::Address => library.starts_with(b"redis-py"),
        };
        if is_wanted {
            let mut reply = Reply::new(out, Version::Resp3);
            reply.push(4);
            reply.bulk(b"MOVING");
            reply.integer(id.into());
            reply.integer(seconds as i64);
            reply.null();
        }
        is_wanted
    }
}
