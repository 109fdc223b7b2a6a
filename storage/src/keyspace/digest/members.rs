//! Digests the types that are stored in hash tables: sets, sorted sets, hashes and path hashes. Expired members count
//! until they are removed, so the result does not depend on a clock.

use std::ops::Bound::Included;

use super::{ELEMENT_COST, Hasher, MemberName, Position};
use crate::{StrRef, ValueRef};

/// A member or field.
#[derive(Debug, Clone, Copy)]
struct Member<'a> {
    path: &'a [u8],
    name: StrRef<'a>,
    value: StrRef<'a>,
    expiry: Option<i64>,
}

const NO_VALUE: StrRef<'static> = StrRef::Bytes(b"");

impl Member<'_> {
    fn cost(self) -> usize {
        ELEMENT_COST + self.path.len() + self.name.len() + self.value.len()
    }

    fn digest(self) -> u64 {
        let mut hasher = Hasher::default();
        hasher.bytes(self.path);
        hasher.text(self.name);
        hasher.text(self.value);
        hasher.time(self.expiry);
        hasher.state
    }
}

pub(super) fn are_unordered(value: ValueRef<'_>) -> bool {
    matches!(
        value,
        ValueRef::Set(_) | ValueRef::Hash(_) | ValueRef::Zset(_) | ValueRef::PathHash(_)
    )
}

/// Adds all members. Returns `false` if `hasher` is full before that.
pub(super) fn add_all(value: ValueRef<'_>, hasher: &mut Hasher) -> bool {
    let (mut next, mut sum) = (Some(Position::default()), 0_u64);
    while let Some(at) = next.take_if(|_| !hasher.is_full()) {
        next = scan(value, &at, &mut |member| {
            hasher.cost += member.cost();
            if !hasher.is_full() {
                sum = sum.wrapping_add(member.digest());
            }
        });
    }
    hasher.number(sum);
    next.is_none()
}

/// Returns the members from `at` on that cost about `limit`, and the position after them.
pub(super) fn list(
    value: ValueRef<'_>,
    at: &Position,
    limit: usize,
) -> (Vec<MemberName>, Option<Position>) {
    let (mut next, mut names, mut cost) = (Some(at.clone()), Vec::new(), 0);
    while let Some(at) = next.take_if(|_| cost <= limit) {
        // Empty buckets take time too.
        cost += ELEMENT_COST / 4;
        next = scan(value, &at, &mut |member| {
            cost += member.cost();
            names.push(MemberName {
                path: member.path.to_vec(),
                name: member.name.to_vec(),
            });
        });
    }
    (names, next)
}

/// Adds the members with these names, or the fact that they are missing.
pub(super) fn add_named(value: ValueRef<'_>, names: &[MemberName], hasher: &mut Hasher) {
    for name in names {
        hasher.number(find(value, name).map_or(0, Member::digest));
    }
}

/// Visits one bucket. Returns the position of the next, if there is one.
fn scan(value: ValueRef<'_>, at: &Position, visit: &mut dyn FnMut(Member<'_>)) -> Option<Position> {
    let mut visit = |path: &[u8], (name, value, expiry): (StrRef<'_>, StrRef<'_>, _)| {
        visit(Member {
            path,
            name,
            value,
            expiry,
        });
    };
    let index = match value {
        ValueRef::Set(set) => set.scan_all(at.index, &mut |name, expiry| {
            visit(b"", (name, NO_VALUE, expiry));
        }),
        ValueRef::Hash(hash) => hash.scan_all(at.index, &mut |field| visit(b"", field)),
        ValueRef::Zset(zset) => zset.scan(at.index, &mut |name, score| {
            visit(b"", (name, score_value(score), zset.stored_expiry(name)));
        }),
        ValueRef::PathHash(paths) => {
            let mut rest = paths.iter_from(Included(&at.name));
            let (path, fields) = rest.next()?;
            let cursor = if path == at.name { at.index } else { 0 };
            let index = fields.scan_all(cursor, &mut |field| visit(path, field));
            let path = if index == 0 { rest.next()?.0 } else { path };
            return Some(Position {
                section: 0,
                index,
                name: path.to_vec(),
            });
        }
        _ => 0,
    };
    (index != 0).then(|| Position {
        index,
        ..Position::default()
    })
}

fn find<'a>(value: ValueRef<'a>, MemberName { path, name }: &'a MemberName) -> Option<Member<'a>> {
    let (value, expiry) = match value {
        ValueRef::Set(set) => match set.backing_hash() {
            Some(members) => (NO_VALUE, members.get_stored(name)?.1),
            None => set.contains(name).then_some((NO_VALUE, None))?,
        },
        ValueRef::Hash(hash) => hash.get_stored(name)?,
        ValueRef::Zset(zset) => (
            score_value(zset.score(name)?),
            zset.stored_expiry(StrRef::Bytes(name)),
        ),
        ValueRef::PathHash(paths) => paths.get(path)?.get_stored(name)?,
        _ => return None,
    };
    Some(Member {
        path,
        name: StrRef::Bytes(name),
        value,
        expiry,
    })
}

/// Adding zero removes the sign of -0, which not every encoding keeps.
fn score_value(score: f64) -> StrRef<'static> {
    StrRef::Int((score + 0.0).to_bits() as i64)
}
