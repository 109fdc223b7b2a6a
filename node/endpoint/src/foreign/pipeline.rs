//! Pipelines. Unlike an owner, the source continues after a request that it refuses.
//!
//! An exchange therefore has only requests that are refused together, or whose order does not matter. If a later write has
//! run nevertheless, a retry would reverse the two, so the refused request fails instead.

use std::collections::BTreeSet;

use almandine_catalog::{Args, Flags, keys};
use almandine_forwarding::policy::Effects;
use almandine_forwarding::wire::{End, Mode};

use super::frames::Received;
use super::replies;
use super::{Adapter, EntryNode, Exchange, Kind, Verdict, error};

const OVERTAKEN: &str = "TRYAGAIN The source refused this request, but ran a later one. The request has not been applied.";

impl Adapter {
    pub(super) fn start_pipeline(&mut self, exchange: &mut Exchange) {
        let requests = std::mem::take(&mut exchange.requests);
        let first_key = self.only_key(requests[0].args());
        exchange.kind = Kind::Pipeline;
        for request in &requests {
            let args = request.args();
            if exchange.missing > 0 && !self.may_join(exchange, first_key, args) {
                break;
            }
            exchange.writes |= self.policies.may_write(args);
            self.send(exchange, args.from(0));
        }
        exchange.requests = requests;
    }

    fn may_join(&self, exchange: &Exchange, first_key: Option<&[u8]>, args: Args<'_>) -> bool {
        let Ok((command, policy)) = self.admit(args) else {
            return false;
        };
        // Scripts and PUBLISH can pass the fence that has stopped an earlier write.
        let is_fenced = command.flags.contains(Flags::WRITE) && !exchange.extras.is_uncertain;
        let fits_cluster = || {
            first_key
                .zip(self.only_key(args))
                .is_some_and(|(first, key)| exchange.mode == Mode::Parts || first == key)
        };
        !self.was_refused
            && !command.flags.contains(Flags::BLOCKING)
            && !policy
                .effects
                .intersects(Effects::SESSION | Effects::SCANS | Effects::CONFIRMS)
            && (is_fenced || !policy.effects.contains(Effects::WRITES))
            && (!self.policies.is_cluster || fits_cluster())
    }

    fn only_key<'a>(&self, args: Args<'a>) -> Option<&'a [u8]> {
        let (mut count, mut last) = (0, None);
        keys::for_each(self.policies.resolve(args)?.0, args, |key| {
            count += 1;
            last = args.get(key.at);
        })
        .ok()?;
        last.filter(|_| count == 1)
    }

    pub(super) fn conclude_pipeline(
        &self,
        exchange: &Exchange,
        replies: Vec<Received>,
        around: &impl EntryNode,
    ) -> Verdict {
        let mut refusals =
            Vec::from_iter(replies.iter().map(|reply| replies::refusal(reply, around)));
        let accepted = refusals
            .iter()
            .take_while(|refusal| refusal.is_none())
            .count();
        // The keys of later writes that have run. `None` stands for all keys.
        let mut written = BTreeSet::new();
        let (mut kept, mut skipped) = (Vec::new(), Vec::new());
        for (nth, reply) in replies.into_iter().enumerate().rev() {
            let args = exchange.requests[nth].args();
            let is_final = nth < accepted || {
                let key = self.only_key(args).filter(|_| exchange.mode == Mode::Parts);
                if refusals[nth].is_none() && self.policies.may_write(args) {
                    written.insert(key);
                }
                written.contains(&key)
            };
            if is_final && refusals[nth].is_some() {
                kept.push(error(OVERTAKEN));
            } else if is_final {
                kept.push(replies::as_standalone(self.name(args), &reply).unwrap_or(reply.bytes));
            } else if !kept.is_empty() {
                kept.push(Vec::new());
                skipped.push(nth);
            }
        }
        kept.reverse();
        let end = match skipped.is_empty() {
            true => refusals
                .get_mut(kept.len())
                .and_then(Option::take)
                .unwrap_or(End::Continue),
            false => End::Skipped(skipped),
        };
        Verdict {
            replies: kept,
            ..Verdict::end(end)
        }
    }
}
