//! Redis's maintenance notifications, which the entry node handles itself.

use almandine_catalog::Args;
use almandine_protocol::{Reply, Version};

#[derive(Debug, Default)]
pub(crate) struct Maintenance {
    is_wanted: bool,
}

impl Maintenance {
    pub(crate) fn is_request(args: Args<'_>) -> bool {
        args.is(0, "client") && args.is(1, "maint_notifications")
    }

    /// Runs `CLIENT MAINT_NOTIFICATIONS ON|OFF [name value]...`. The options select a kind of address, and none is ever sent.
    pub(crate) fn configure(&mut self, args: Args<'_>, out: &mut Vec<u8>) {
        let mut reply = Reply::new(out, Version::Resp2);
        if args.len().is_multiple_of(2) || !(args.is(2, "on") || args.is(2, "off")) {
            return reply.error(b"ERR syntax error");
        }
        self.is_wanted = args.is(2, "on");
        reply.ok();
    }

    /// Tells the client to reconnect to its configured address, if it has asked for that. Returns whether it has.
    pub(crate) fn announce_move(&self, id: u32, seconds: u64, out: &mut Vec<u8>) -> bool {
        if self.is_wanted {
            let mut reply = Reply::new(out, Version::Resp3);
            reply.push(4);
            reply.bulk(b"MOVING");
            reply.integer(id.into());
            reply.integer(seconds as i64);
            reply.null();
        }
        self.is_wanted
    }
}
