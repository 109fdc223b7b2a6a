//! A *scatter* runs requests in parts on several shards at once, and replies in request order.
//!
//! It proceeds in waves. Each sends the unanswered parts to their current owners, and ends when all of those have
//! answered. The parts for one slot therefore keep their order, even if the slot moves.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use almandine_cluster::id::ShardId;
use almandine_cluster::slot::Slot;
use almandine_forwarding::policy::{Effects, Merge};
use almandine_forwarding::wire::{Access, Answer, End, Mode};
use almandine_protocol::{Reply, Version};
use bytes::Bytes;

use crate::Routes;
use crate::lane::{Source, Work};
use crate::merge::{self, Merger};
use crate::plan::{KeyLayout, Planner, Route};
use crate::stall::Errors;

/// No further request joins a scatter with this many parts.
const PARTS_MAX: usize = 4096;
/// With more bytes of replies waiting for their turn, only the first request makes progress.
const BUFFERED_MAX: usize = 1 << 20;
/// No further part joins a batch of this size.
const BATCH_BYTES: usize = 256 << 10;

#[derive(Debug, Default)]
pub(crate) struct Scatter {
    parts: Vec<Part>,
    requests: VecDeque<(Range<usize>, Option<Merger>)>,
    /// A split write whose permissions must be checked before any part runs.
    unchecked: Option<Bytes>,
    /// Set for a request to all shards, whose parts follow the layout.
    broadcast: Option<Broadcast>,
    buffered: usize,
    /// The size of the requests that splitting has produced.
    split_bytes: usize,
}

#[derive(Debug)]
struct Broadcast {
    request: Bytes,
    writes: bool,
    /// For WAIT, the shards that the session has written to.
    only: Option<Vec<ShardId>>,
    skips_down_shards: bool,
    /// The home of the selected whole database. Its shard comes first, so INFO describes that.
    whole: Option<Slot>,
    /// Whether no other shard is asked.
    is_local: bool,
}

#[derive(Debug)]
struct Part {
    request: Bytes,
    /// The last arguments, which all parts of a split request share.
    suffix: Bytes,
    target: Target,
    writes: bool,
    is_uncertain: bool,
    output: Option<Bytes>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Target {
    Slot(Slot),
    /// The shard that imports the slot.
    Asked(Slot, ShardId),
    /// A shard, and the digest of its slots.
    Shard(ShardId, u64),
}

impl Part {
    fn new(request: Bytes, target: Target, writes: bool) -> Part {
        Part {
            request,
            suffix: Bytes::new(),
            target,
            writes,
            is_uncertain: false,
            output: None,
        }
    }
}

impl Scatter {
    /// Takes as many of the first requests as may run together.
    pub(crate) fn new(
        planner: &Planner<'_>,
        access: Access,
        written: impl Iterator<Item = ShardId>,
        choice: usize,
    ) -> Scatter {
        let mut scatter = Scatter::default();
        let is_local = planner.whole.is_some() && merge::is_plain_info(planner.backlog.args(0));
        let merger = |merge, writes, keys| {
            Some(Merger {
                merge,
                writes,
                keys,
                choice,
                only_database: is_local.then_some(planner.session.options().db),
                limit: merge::log_limit(planner.backlog.args(0)),
            })
        };
        if let Route::Everywhere(merge) = planner.route(0) {
            let writes = planner.effects(0).contains(Effects::WRITES);
            let only = planner
                .effects(0)
                .contains(Effects::CONFIRMS)
                .then(|| written.collect());
            scatter.broadcast = Some(Broadcast {
                request: planner.backlog.bytes(0..1),
                writes,
                only,
                skips_down_shards: planner.effects(0).contains(Effects::SKIPS_DOWN_SHARDS),
                whole: planner.whole,
                is_local,
            });
            scatter
                .requests
                .push_back((0..0, merger(merge, writes, Vec::new())));
            return scatter;
        }
        for request in 0..planner.backlog.len() {
            let start = scatter.parts.len();
            let bytes = planner.backlog.bytes(request..request + 1);
            let writes = planner.effects(request).contains(Effects::WRITES);
            let needs_check = writes && access != Access::Full;
            let merger = match planner.route(request) {
                Route::Key(slot) => {
                    scatter
                        .parts
                        .push(Part::new(bytes, Target::Slot(slot), writes));
                    None
                }
                Route::Split(merge) if request == 0 || !needs_check => {
                    scatter.unchecked = needs_check.then_some(bytes);
                    let keys = scatter.split(planner, request, writes);
                    merger(
                        merge,
                        writes,
                        if merge == Merge::ByKey {
                            keys
                        } else {
                            Vec::new()
                        },
                    )
                }
                _ => break,
            };
            scatter
                .requests
                .push_back((start..scatter.parts.len(), merger));
            if scatter.unchecked.is_some()
                || planner.session.has_one_shot()
                || scatter.parts.len() >= PARTS_MAX
            {
                break;
            }
        }
        scatter
    }

    /// Adds a part for each slot of a request. Returns which of them has each key.
    fn split(&mut self, planner: &Planner<'_>, request: usize, writes: bool) -> Vec<usize> {
        let args = planner.backlog.args(request);
        let layout = planner
            .policies
            .resolve(args)
            .and_then(|(command, _)| KeyLayout::of(command, args));
        let layout = layout.expect("the planner has checked the request");
        let mut by_slot = BTreeMap::<Slot, Vec<usize>>::new();
        for at in layout.positions() {
            by_slot.entry(Slot::of(args.at(at))).or_default().push(at);
        }
        let mut keys = vec![0; (layout.end - layout.first) / layout.step];
        let mut suffix = Vec::new();
        args.from(layout.end)
            .for_each(|word| Reply::new(&mut suffix, Version::Resp2).bulk(word));
        let suffix = Bytes::from(suffix);
        for (part, (slot, positions)) in by_slot.into_iter().enumerate() {
            let count = (layout.first == 2).then(|| positions.len().to_string());
            let mut words = vec![args.at(0)];
            words.extend(count.as_ref().map(String::as_bytes));
            for at in positions {
                keys[(at - layout.first) / layout.step] = part;
                words.extend(args.from(at).take(layout.step));
            }
            let mut bytes = Vec::new();
            let mut request = Reply::new(&mut bytes, Version::Resp2);
            request.array(words.len() + args.len() - layout.end);
            words.iter().for_each(|word| request.bulk(word));
            self.split_bytes += bytes.capacity();
            self.parts.push(Part {
                suffix: suffix.clone(),
                ..Part::new(bytes.into(), Target::Slot(slot), writes)
            });
        }
        keys
    }

    /// Gives an unfinished broadcast one part for each current shard. A reply counts only if that shard's slots have not
    /// changed, so that the parts cover every slot once.
    pub(crate) fn follow_layout(&mut self, routes: &impl Routes) {
        let layout = routes.layout();
        let Some(Broadcast {
            request,
            writes,
            only,
            skips_down_shards,
            whole,
            is_local,
        }) = self
            .broadcast
            .as_ref()
            .filter(|_| !self.is_first_complete())
        else {
            return;
        };
        let mut shards = Vec::from_iter(
            layout
                .iter()
                .filter(|(shard, _)| only.as_ref().is_none_or(|only| only.contains(shard))),
        );
        shards.retain(|(shard, _)| !(*skips_down_shards && routes.is_down(*shard)));
        if shards.is_empty() {
            shards.extend(layout.first());
        }
        let own_shard = whole.and_then(|slot| routes.owner(slot));
        shards.sort_by_key(|(shard, _)| Some(*shard) != own_shard);
        if *is_local {
            shards.truncate(1);
        }
        let mut outdated = std::mem::take(&mut self.parts);
        for &(shard, digest) in shards {
            let target = Target::Shard(shard, digest);
            let known = outdated.extract_if(.., |part| part.target == target).next();
            self.parts
                .push(known.unwrap_or_else(|| Part::new(request.clone(), target, *writes)));
        }
        self.requests[0].0 = 0..self.parts.len();
        if *writes
            && outdated
                .iter()
                .any(|part| part.output.is_some() || part.is_uncertain)
        {
            self.parts
                .iter_mut()
                .for_each(|part| part.is_uncertain = true);
        }
    }

    /// Returns the work of the next wave.
    pub(crate) fn wave(&self, routes: &impl Routes) -> Vec<(ShardId, Work)> {
        let first = self.requests[0].0.clone();
        let end = if self.buffered > BUFFERED_MAX {
            first.end
        } else {
            self.parts.len()
        };
        let open = || (first.start..end).filter(|&index| self.parts[index].output.is_none());
        // Later parts for its slot would go to the source, and could overtake it.
        let asked = open().find(|&index| matches!(self.parts[index].target, Target::Asked(..)));
        let alone = asked.or(self.unchecked.as_ref().map(|_| 0));
        let mut by_shard = BTreeMap::<ShardId, Vec<usize>>::new();
        for index in open().filter(|&index| alone.is_none_or(|alone| alone == index)) {
            let shard = match self.parts[index].target {
                Target::Slot(slot) => routes.owner(slot),
                Target::Asked(_, shard) | Target::Shard(shard, _) => Some(shard),
            };
            if let Some(shard) = shard {
                by_shard.entry(shard).or_default().push(index);
            }
        }
        by_shard
            .into_iter()
            .map(|(shard, parts)| (shard, self.work(parts)))
            .collect()
    }

    fn work(&self, mut parts: Vec<usize>) -> Work {
        let Part {
            target,
            is_uncertain,
            ..
        } = self.parts[parts[0]];
        let mut bytes = 0;
        let alike = (parts.iter().map(|&index| &self.parts[index]))
            .take_while(|part| {
                let has_room = bytes < BATCH_BYTES;
                bytes += part.request.len() + part.suffix.len();
                has_room && part.is_uncertain == is_uncertain
            })
            .count();
        parts.truncate(alike);
        let (mode, requests) = match (&self.unchecked, target) {
            (Some(request), _) => (Mode::Check, request.clone()),
            (None, Target::Shard(_, digest)) => {
                (Mode::Whole(digest), self.parts[parts[0]].request.clone())
            }
            (None, _) => {
                let parts = parts.iter().map(|&index| &self.parts[index]);
                let pieces = parts.flat_map(|part| [&part.request[..], &part.suffix]);
                (Mode::Parts, Vec::from_iter(pieces).concat().into())
            }
        };
        Work {
            is_uncertain,
            is_asking: matches!(target, Target::Asked(..)),
            ..Work::new(requests, Source::Parts(parts), mode)
        }
    }

    pub(crate) fn may_write(&self, parts: &[usize]) -> bool {
        self.unchecked.is_none() && parts.iter().any(|&index| self.parts[index].writes)
    }

    /// Returns `None` if the answer does not fit the parts.
    pub(crate) fn on_answer(&mut self, parts: &[usize], answer: Answer) -> Option<()> {
        let Answer { outcome, end, .. } = answer;
        if self.unchecked.take_if(|_| end == End::Continue).is_some() && outcome.count > 0 {
            self.requests[0] = (0..1, None);
        }
        let replies = Bytes::from(outcome.replies);
        let mut start = 0;
        for (nth, &index) in parts.get(..outcome.count)?.iter().enumerate() {
            let end = *outcome
                .ends
                .get(nth)
                .filter(|end| (start..=replies.len()).contains(end))?;
            self.parts[index].output = Some(replies.slice(start..end));
            start = end;
        }
        self.buffered += start;
        if let End::Skipped(skipped) = &end {
            for &nth in skipped {
                self.parts[*parts.get(nth)?].output = None;
            }
        }
        if let Some(&next) = parts.get(outcome.count) {
            let target = &mut self.parts[next].target;
            match (end, *target) {
                (End::Unknown, _) => self.mark_uncertain(parts),
                (End::Ask(slot, shard), _) => *target = Target::Asked(slot, shard),
                (End::Moved(slot), _) | (_, Target::Asked(slot, _)) => *target = Target::Slot(slot),
                _ => {}
            }
        }
        Some(())
    }

    pub(crate) fn mark_uncertain(&mut self, parts: &[usize]) {
        parts
            .iter()
            .for_each(|&index| self.parts[index].is_uncertain = true);
    }

    /// Answers the remaining parts with an error, and writes all replies. Returns their number.
    pub(crate) fn fail(mut self, errors: &Errors, out: &mut Vec<u8>) -> usize {
        let line = |text: &str| Bytes::from(format!("-{text}\r\n"));
        if self.parts.is_empty() {
            out.extend_from_slice(&line(&errors.not_applied));
            return 1;
        }
        for part in &mut self.parts {
            let text = if part.is_uncertain && part.writes {
                errors.uncertain
            } else {
                &errors.not_applied
            };
            part.output.get_or_insert_with(|| line(text));
        }
        self.write_complete(out)
    }

    fn is_first_complete(&self) -> bool {
        self.requests.front().is_some_and(|(parts, _)| {
            !parts.is_empty()
                && self.parts[parts.clone()]
                    .iter()
                    .all(|part| part.output.is_some())
        })
    }

    /// Writes the replies that are complete and next in order. Returns their number.
    pub(crate) fn write_complete(&mut self, out: &mut Vec<u8>) -> usize {
        let before = self.requests.len();
        while self.is_first_complete()
            && let Some((parts, merger)) = self.requests.pop_front()
        {
            let parts = &mut self.parts[parts];
            let outputs = parts.iter().filter_map(|part| part.output.as_deref());
            match merger {
                Some(merger) => merger.write(outputs, out),
                None => outputs.for_each(|output| out.extend_from_slice(output)),
            }
            for output in parts.iter_mut().filter_map(|part| part.output.as_mut()) {
                self.buffered = self.buffered.saturating_sub(std::mem::take(output).len());
            }
        }
        before - self.requests.len()
    }

    /// Whether a request whose reply is not written yet may have had an effect.
    pub(crate) fn may_have_written(&self) -> bool {
        let mut open = self
            .requests
            .iter()
            .flat_map(|(parts, _)| &self.parts[parts.clone()]);
        open.any(|part| part.writes && (part.is_uncertain || part.output.is_some()))
    }

    pub(crate) fn is_finished(&self) -> bool {
        self.requests.is_empty()
    }

    pub(crate) fn memory(&self) -> usize {
        self.buffered + self.split_bytes + self.parts.len() * size_of::<Part>()
    }
}
