//! CLUSTER subcommands that count and list the keys in slots.

use almandine_catalog::CommandError;
use almandine_catalog::index::wrong_subcommand_syntax;
use almandine_cluster::slot::Slot;
use almandine_cluster::view::{Metric, SlotUsage, SortOrder};

use super::show::{with_view, write};
use super::{require_cluster_mode, slot};
use crate::commands::{CommandResult, NodeCall, write_bulks};

fn valid_slot(number: i64) -> Option<Slot> {
    Slot::try_from(u16::try_from(number).ok()?).ok()
}

pub(super) fn countkeysinslot(call: &mut NodeCall<'_>) -> CommandResult {
    require_cluster_mode(call)?;
    let slot = valid_slot(call.args.integer(2)?).ok_or(CommandError::new("ERR Invalid slot"))?;
    call.reply
        .length(call.dbs[call.db].tables.count_in_slot(slot.into()));
    Ok(())
}

pub(super) fn getkeysinslot(call: &mut NodeCall<'_>) -> CommandResult {
    require_cluster_mode(call)?;
    let (number, count) = (call.args.integer(2)?, call.args.integer(3)?);
    let slot = valid_slot(number).filter(|_| count >= 0);
    let slot = slot.ok_or(CommandError::new("ERR Invalid slot or number of keys"))?;
    let count = usize::try_from(count).unwrap_or(usize::MAX);
    let keys = call.dbs[call.db].tables.keys_in_slot(slot.into(), count);
    write_bulks(&mut call.reply, &keys);
    Ok(())
}

pub(super) fn slot_stats(call: &mut NodeCall<'_>) -> CommandResult {
    require_cluster_mode(call)?;
    let args = call.args;
    let stats = call.stats.slots.as_ref();
    let metrics: &[Metric] = match stats {
        Some(_) => &Metric::ALL,
        // Without `cluster-slot-stats-enabled`, only the key count is available.
        None => &Metric::ALWAYS,
    };
    let usage = |slot: Slot| SlotUsage {
        keys: call.dbs.count_in_slot(slot.into()) as u64,
        ..stats.map(|stats| stats.usage(slot)).unwrap_or_default()
    };
    let value = if args.len() == 5 && args.is(2, "slotsrange") {
        let (from, to) = (slot(args, 3)?, slot(args, 4)?);
        if from > to {
            return Err(CommandError::text(format!(
                "ERR Start slot number {from} is greater than end slot number {to}"
            )));
        }
        with_view(call, |view, _| view.slot_range(from..=to, metrics, usage))?
    } else if args.is(2, "orderby") {
        let by = metrics.iter().copied().find(|by| args.is(3, by.name()));
        let by = by.ok_or(CommandError::new(
            "ERR Unrecognized sort metric for ORDERBY.",
        ))?;
        let (order, limit) = ordering(call)?;
        with_view(call, |view, _| {
            view.slots_by(by, order, limit, metrics, usage)
        })?
    } else {
        return Err(wrong_subcommand_syntax(args));
    };
    write(&mut call.reply, &value);
    Ok(())
}

/// Parses `[LIMIT limit] [ASC|DESC]`; each may appear once.
fn ordering(call: &NodeCall<'_>) -> Result<(SortOrder, usize), CommandError> {
    const LIMIT_MAX: i64 = almandine_cluster::slot::SLOTS as i64;
    let args = call.args;
    let (mut order, mut limit, mut i) = (None, None, 4);
    while i < args.len() {
        let is_duplicate = if args.is(i, "limit") && i + 1 < args.len() {
            let number = args.integer(i + 1).ok();
            let number = number.filter(|number| (1..=LIMIT_MAX).contains(number));
            let number = number.ok_or(CommandError::new(
                "ERR Limit has to lie in between 1 and 16384 (maximum number of slots).",
            ))?;
            i += 1;
            limit.replace(number as usize).is_some()
        } else if args.is(i, "asc") {
            order.replace(SortOrder::Ascending).is_some()
        } else if args.is(i, "desc") {
            order.replace(SortOrder::Descending).is_some()
        } else {
            return Err(CommandError::SYNTAX);
        };
        if is_duplicate {
            let text = "ERR Multiple filters of the same type are disallowed.";
            return Err(CommandError::new(text));
        }
        i += 1;
    }
    Ok((
        order.unwrap_or(SortOrder::Descending),
        limit.unwrap_or(LIMIT_MAX as usize),
    ))
}
