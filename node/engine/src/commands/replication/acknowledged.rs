//! WAIT and WAITAOF: block until the connection's writes have reached enough replicas and, optionally, the local disk.

use almandine_catalog::{Args, Fault};
use almandine_protocol::Reply;
use almandine_storage::Kind;

use crate::commands::wait::after;
use crate::commands::{Call, Outcome, Services};
use crate::node::orders::Order;
use crate::others::wait::{Acknowledgements, Nothing, Wait};

pub(super) fn wait(call: &mut Call<'_>) -> Outcome {
    if call.services.replication().is_replica() {
        return Err(Fault::new(
            "ERR WAIT cannot be used with replica instances. Please also note that since Redis 4.0 if a replica is configured \
             to be writable (which is not the default) writes to replicas are just local and are not propagated.",
        ));
    }
    let replicas = call.args.integer(1)?;
    let deadline_ms = deadline(call.args, 2, call.now_ms)?;
    await_all(call, None, replicas, deadline_ms)
}

pub(super) fn waitaof(call: &mut Call<'_>) -> Outcome {
    let local = call.args.integer(1)?;
    if !(0..=1).contains(&local) {
        return Err(Fault::text(
            "ERR value is out of range, value must between 0 and 1",
        ));
    }
    let replicas = call.args.integer(2).ok().filter(|count| *count >= 0);
    let replicas = replicas.ok_or(Fault::NOT_POSITIVE)?;
    let deadline_ms = deadline(call.args, 3, call.now_ms)?;
    if call.services.replication().is_replica() {
        return Err(Fault::new(
            "ERR WAITAOF cannot be used with replica instances. Please also note that writes to replicas are just local and \
             are not propagated.",
        ));
    }
    if local > 0 && !call.params.appendonly {
        return Err(Fault::new(
            "ERR WAITAOF cannot be used when numlocal is set but appendonly is disabled.",
        ));
    }
    await_all(call, Some(local > 0), replicas, deadline_ms)
}

fn await_all(
    call: &mut Call<'_>,
    on_disk: Option<bool>,
    replicas: i64,
    deadline_ms: Option<i64>,
) -> Outcome {
    // The current batch's writes have no journal offset yet.
    let is_unwritten = call
        .changes
        .effects
        .as_ref()
        .is_some_and(|effects| !effects.is_empty());
    let wanted = Acknowledgements {
        on_disk,
        replicas: usize::try_from(replicas).unwrap_or(0),
        offset: (!is_unwritten).then_some(call.session.written),
    };
    if call.in_exec || wanted.are_here(call.services) {
        wanted.answer(call.services, &mut call.reply);
        return Ok(());
    }
    call.services.orders().give(Order::AskForAcknowledgements);
    call.wait(Wait {
        keys: Vec::new(),
        kind: Kind::String,
        deadline_ms,
        in_exec: Nothing::Value,
        acknowledgements: Some(wanted),
        reading: None,
    })
}

/// Converts the millisecond timeout at argument `i` to a deadline. Returns `None` for 0, which means no timeout.
fn deadline(args: Args<'_>, i: usize, now_ms: i64) -> Result<Option<i64>, Fault> {
    let millis = args
        .integer(i)
        .map_err(|_| Fault::new("ERR timeout is not an integer or out of range"))?;
    after(millis, now_ms)
}

impl Acknowledgements {
    /// Returns whether the required acknowledgements have arrived.
    pub fn are_here(&self, services: Services<'_>) -> bool {
        let Some(offset) = self.offset else {
            return false;
        };
        let on_disk = self.on_disk.is_some();
        let is_synced = self.on_disk != Some(true) || services.journal().is_synced(offset);
        is_synced && services.replication().count_acknowledged(offset, on_disk) >= self.replicas
    }

    /// Writes the current acknowledgement counts.
    pub fn answer(&self, services: Services<'_>, reply: &mut Reply<'_>) {
        let offset = self.offset.unwrap_or_else(|| services.journal().offset());
        let replicas = services
            .replication()
            .count_acknowledged(offset, self.on_disk.is_some());
        if self.on_disk.is_some() {
            reply.array(2);
            reply.integer(i64::from(services.journal().is_synced(offset)));
        }
        reply.length(replicas);
    }
}
