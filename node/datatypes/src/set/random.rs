//! SPOP and SRANDMEMBER.
//!
//! Members can have TTLs. They share the implementation of hash field TTLs, so the expiry methods call them fields.
//! `live_len` excludes members that have expired but are not yet removed.

use almandine_catalog::CommandError;
use almandine_catalog::events::Class;
use almandine_protocol::Reply;
use almandine_protocol::number::Itoa;
use almandine_storage::Set;

use crate::random::{Count, repeat};
use crate::{Call, Changes, CommandResult, element};

/// Maximum number of members per propagated SREM.
const SREM_BATCH: usize = 1024;

pub(super) fn spop(call: &mut Call<'_>) -> CommandResult {
    match call.args.len() {
        2 => spop_one(call),
        3 => {
            let count = call
                .args
                .integer(2)
                .ok()
                .and_then(|count| usize::try_from(count).ok());
            spop_many(call, count.ok_or(CommandError::NOT_POSITIVE)?)
        }
        _ => Err(CommandError::SYNTAX),
    }
}

fn spop_one(call: &mut Call<'_>) -> CommandResult {
    let key = call.args.at(1);
    let db = &mut *call.keys;
    let Some(set) = db.set_to_pop(key)? else {
        call.reply.null();
        return Ok(());
    };
    let (reply, changes) = (&mut call.reply, &mut *call.changes);
    set.pop(call.rng, |member| {
        element::bulk(reply, member);
        changes.journal(&[b"SREM", key, member.bytes(&mut Itoa::new())]);
    });
    changes.modified(call.db, key, Class::SET, "spop");
    if set.is_empty() && db.remove_if_empty(key) {
        changes.notify(call.db, key, Class::GENERIC, "del");
    }
    Ok(())
}

fn spop_many(call: &mut Call<'_>, count: usize) -> CommandResult {
    let key = call.args.at(1);
    let db = &mut *call.keys;
    let set = db.set_to_pop(key)?;
    let Some(set) = set.filter(|_| count > 0) else {
        call.reply.set(0);
        return Ok(());
    };
    let popped = count.min(set.live_len());
    call.reply.set(popped);
    if popped == set.len() {
        set.iter()
            .for_each(|member| element::bulk(&mut call.reply, member));
        db.delete(key);
        call.changes.journal(&[b"DEL", key]);
        call.changes
            .modified_by(popped, call.db, key, Class::SET, "spop");
        call.changes.notify(call.db, key, Class::GENERIC, "del");
        return Ok(());
    }
    let mut journal = Removals::new(call.changes, key);
    set.pop_many(popped, call.thresholds, call.rng, &mut |member| {
        element::bulk(&mut call.reply, member);
        journal.add(member.bytes(&mut Itoa::new()));
    });
    journal.finish();
    call.changes
        .modified_by(popped, call.db, key, Class::SET, "spop");
    Ok(())
}

/// Propagates popped members as SREM commands of bounded size.
struct Removals<'a> {
    changes: &'a mut Changes,
    key: &'a [u8],
    members: Vec<Vec<u8>>,
}

impl<'a> Removals<'a> {
    fn new(changes: &'a mut Changes, key: &'a [u8]) -> Self {
        Removals {
            changes,
            key,
            members: Vec::new(),
        }
    }

    fn add(&mut self, member: &[u8]) {
        self.members.push(member.to_vec());
        if self.members.len() == SREM_BATCH {
            self.write();
        }
    }

    fn finish(mut self) {
        if !self.members.is_empty() {
            self.write();
        }
    }

    fn write(&mut self) {
        let members = self.members.iter().map(Vec::as_slice);
        let command: Vec<&[u8]> = [b"SREM", self.key].into_iter().chain(members).collect();
        self.changes.journal(&command);
        self.members.clear();
    }
}

pub(super) fn srandmember(call: &mut Call<'_>) -> CommandResult {
    let count = match call.args.len() {
        2 => None,
        3 => Some(Count::parse(call.args, 2)?),
        _ => return Err(CommandError::SYNTAX),
    };
    call.keys.expire_due_fields(call.args.at(1));
    let set = call.keys.get_as::<Set>(call.args.at(1))?;
    match (set.filter(|set| set.live_len() > 0), count) {
        (None, None) => call.reply.null(),
        (None, Some(_)) => call.reply.array(0),
        (Some(set), None) => element::bulk_or_null(&mut call.reply, set.random(call.rng)),
        (Some(set), Some(Count::Distinct(count))) => {
            call.reply.array(count.min(set.live_len()));
            let reply = &mut call.reply;
            set.sample(count, call.rng, &mut |member| element::bulk(reply, member));
        }
        (Some(set), Some(Count::Repeated(count))) => {
            call.reply.array(count);
            let draw = |reply: &mut Reply<'_>| {
                if let Some(member) = set.random(call.rng) {
                    element::bulk(reply, member);
                }
            };
            repeat(&mut call.reply, count, set.len(), draw)?;
        }
    }
    Ok(())
}
