//! Regular expressions whose work is counted.
//!
//! `regex-automata` parses and compiles them, but its engines can be neither metered nor interrupted. The search is
//! therefore a small lazy DFA over its NFA, which charges for each state that it builds.

use std::rc::Rc;

use foldhash::HashMap;
use regex_automata::nfa::thompson::{NFA, State, WhichCaptures};
use regex_automata::util::look::{Look, LookSet};
use regex_automata::util::primitives::StateID;
use regex_automata::util::syntax;

use crate::primitives::work::{BASE, Exhausted, FACTOR};

/// The DFA starts afresh when it has grown beyond this many bytes.
const DFA_BYTES_MAX: usize = 2 << 20;
/// Steps for one NFA state in a new transition.
const MEMBER_STEPS: usize = 8;
/// Steps for one lookup in a hash table, or for testing one assertion.
const LOOKUP_STEPS: usize = 16;
/// Steps for case folding a class, which may visit every code point.
const FOLDING_STEPS: usize = 6 << 20;
const UNKNOWN: u32 = u32::MAX;

/// Counts steps.
pub type Meter<'a> = dyn FnMut(usize) -> Result<(), Exhausted> + 'a;

/// The part of a text that an expression must match.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Extent {
    Anywhere,
    Whole,
}

/// Why a pattern was not compiled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rejection {
    Invalid,
    TooLarge,
    Exhausted,
}

impl From<Exhausted> for Rejection {
    fn from(_: Exhausted) -> Self {
        Rejection::Exhausted
    }
}

/// A compiled expression, in the syntax of the `regex` crate.
#[derive(Debug)]
pub struct Regex {
    nfa: NFA,
    dfa: Dfa,
    /// Marks the NFA states of the set that is being built.
    is_seen: Vec<bool>,
}

#[derive(Debug, Default)]
struct Dfa {
    states: Vec<DfaState>,
    by_members: HashMap<Rc<[StateID]>, u32>,
    /// The next state for each state and class of bytes.
    transitions: Vec<u32>,
    /// What a state becomes where a set of assertions holds.
    resolved: HashMap<(u32, u32), u32>,
    /// The first state for each [`Extent`].
    starts: [Option<u32>; 2],
    bytes: usize,
}

#[derive(Debug)]
struct DfaState {
    members: Rc<[StateID]>,
    is_match: bool,
    /// The assertions that members wait for.
    looks: LookSet,
}

/// Estimates the work of parsing, which the library does not limit.
fn parsing_steps(pattern: &str) -> usize {
    let count = |token: &str| pattern.matches(token).count();
    // After the flag `x`, spaces and comments can hide further flags.
    let has_flag = |flag: char, skipped: usize| {
        let groups = pattern.split("(?").skip(1 + skipped);
        groups
            .filter_map(|group| group.split([':', ')', '<']).next())
            .any(|it| it.contains([flag, 'x']))
    };
    let is_unicode = !pattern.starts_with("(?-u)") || has_flag('u', 1);
    let has_wide_classes = !pattern.is_ascii()
        || has_flag('x', 0)
        || ["[^", ":^"].iter().any(|it| pattern.contains(it))
        || pattern
            .split('\\')
            .skip(1)
            .any(|it| it.starts_with(|c| "pPxuUwWSD".contains(c)));
    let classes = match is_unicode && has_wide_classes && has_flag('i', 0) {
        true => ["[", "\\p", "\\P", "&&", "--", "~~"]
            .map(count)
            .iter()
            .sum(),
        false => 0,
    };
    (1 << 14) * (1 + count("\\")) + 256 * pattern.len() + FOLDING_STEPS * classes
}

impl Regex {
    /// Compiles a pattern into at most `size_max` bytes.
    pub fn new(pattern: &str, size_max: usize, spend: &mut Meter<'_>) -> Result<Regex, Rejection> {
        spend(parsing_steps(pattern))?;
        let config = NFA::config()
            .utf8(false)
            .which_captures(WhichCaptures::None)
            .nfa_size_limit(Some(size_max));
        let mut compiler = NFA::compiler();
        compiler
            .syntax(syntax::Config::new().utf8(false))
            .configure(config);
        let nfa = compiler
            .build(pattern)
            .map_err(|error| match error.size_limit() {
                Some(_) => Rejection::TooLarge,
                None => Rejection::Invalid,
            })?;
        spend(8 * nfa.memory_usage())?;
        Ok(Regex {
            is_seen: vec![false; nfa.states().len()],
            dfa: Dfa::default(),
            nfa,
        })
    }

    pub fn is_match(
        &mut self,
        text: &[u8],
        extent: Extent,
        spend: &mut Meter<'_>,
    ) -> Result<bool, Exhausted> {
        let (mut state, mut at) = (self.start(extent, spend)?, 0);
        let width = self.nfa.byte_classes().alphabet_len();
        let mut built = 0;
        let is_match = loop {
            let looks = self.dfa.states[state as usize].looks;
            let is_edge = at == 0 || at == text.len();
            if !looks.is_empty()
                && (is_edge || !looks.remove(Look::Start).remove(Look::End).is_empty())
            {
                state = self.resolve(state, text, at, spend)?;
            }
            let current = &self.dfa.states[state as usize];
            if at == text.len()
                || current.members.is_empty()
                || (current.is_match && extent == Extent::Anywhere)
            {
                break current.is_match;
            }
            let class = usize::from(self.nfa.byte_classes().get(text[at]));
            state = match self.dfa.transitions[state as usize * width + class] {
                UNKNOWN => self.add_transition(state, text[at], &mut |steps| {
                    // Only the text so far pays for new states, so that a hopeless search of a long text ends early.
                    built += steps;
                    spend(if built > BASE + FACTOR * at {
                        usize::MAX
                    } else {
                        steps
                    })
                })?,
                next => next,
            };
            at += 1;
        };
        spend(LOOKUP_STEPS + 2 * at)?;
        Ok(is_match)
    }

    fn start(&mut self, extent: Extent, spend: &mut Meter<'_>) -> Result<u32, Exhausted> {
        if let Some(state) = self.dfa.starts[extent as usize] {
            return Ok(state);
        }
        let first = match extent {
            Extent::Anywhere => self.nfa.start_unanchored(),
            Extent::Whole => self.nfa.start_anchored(),
        };
        let state = self.closure(vec![first], LookSet::empty(), spend)?;
        Ok(*self.dfa.starts[extent as usize].insert(state))
    }

    /// Advances the members that wait for an assertion that holds before `text[at]`.
    fn resolve(
        &mut self,
        state: u32,
        text: &[u8],
        at: usize,
        spend: &mut Meter<'_>,
    ) -> Result<u32, Exhausted> {
        let (all, matcher) = (self.nfa.look_set_any(), self.nfa.look_matcher());
        spend(LOOKUP_STEPS / 2 * all.len())?;
        let holding = all.iter().filter(|look| matcher.matches(*look, text, at));
        let holding = holding.fold(LookSet::empty(), LookSet::insert);
        if holding.is_empty() {
            return Ok(state);
        }
        if let Some(known) = self.dfa.resolved.get(&(state, holding.bits)) {
            return Ok(*known);
        }
        let members = self.dfa.states[state as usize].members.to_vec();
        let next = self.closure(members, holding, spend)?;
        self.dfa.resolved.insert((state, holding.bits), next);
        Ok(next)
    }

    #[cold]
    fn add_transition(
        &mut self,
        from: u32,
        byte: u8,
        spend: &mut Meter<'_>,
    ) -> Result<u32, Exhausted> {
        let members = &self.dfa.states[from as usize].members;
        spend(MEMBER_STEPS * members.len())?;
        let targets = members.iter().filter_map(|id| match self.nfa.state(*id) {
            State::ByteRange { trans } => trans.matches_byte(byte).then_some(trans.next),
            State::Sparse(ranges) => ranges.matches_byte(byte),
            State::Dense(table) => table.matches_byte(byte),
            _ => None,
        });
        let targets = targets.collect();
        if self.dfa.bytes > DFA_BYTES_MAX {
            self.dfa = Dfa::default();
            return self.closure(targets, LookSet::empty(), spend);
        }
        let next = self.closure(targets, LookSet::empty(), spend)?;
        let classes = self.nfa.byte_classes();
        self.dfa.transitions
            [from as usize * classes.alphabet_len() + usize::from(classes.get(byte))] = next;
        Ok(next)
    }

    /// Returns the state that consists of everything reachable from `pending` without input.
    fn closure(
        &mut self,
        mut pending: Vec<StateID>,
        holding: LookSet,
        spend: &mut Meter<'_>,
    ) -> Result<u32, Exhausted> {
        let (mut members, mut looks, mut is_match) = (Vec::new(), LookSet::empty(), false);
        let mut edges = 0;
        while let Some(id) = pending.pop() {
            edges += 1;
            if std::mem::replace(&mut self.is_seen[id.as_usize()], true) {
                continue;
            }
            members.push(id);
            match self.nfa.state(id) {
                State::Union { alternates } => pending.extend(alternates),
                State::BinaryUnion { alt1, alt2 } => pending.extend([alt1, alt2]),
                State::Look { look, next } if holding.contains(*look) => pending.push(*next),
                State::Look { look, .. } => looks.set_insert(*look),
                State::Match { .. } => is_match = true,
                _ => {}
            }
        }
        for id in &members {
            self.is_seen[id.as_usize()] = false;
        }
        let width = self.nfa.byte_classes().alphabet_len();
        spend(256 + width + MEMBER_STEPS * edges)?;
        members.sort_unstable();
        let dfa = &mut self.dfa;
        if let Some(&known) = dfa.by_members.get(&members[..]) {
            return Ok(known);
        }
        let (state, members) = (dfa.states.len() as u32, Rc::<[_]>::from(members));
        dfa.bytes += 64 + size_of::<u32>() * (width + members.len());
        dfa.transitions.extend(std::iter::repeat_n(UNKNOWN, width));
        dfa.by_members.insert(members.clone(), state);
        dfa.states.push(DfaState {
            members,
            is_match,
            looks,
        });
        Ok(state)
    }
}

#[cfg(test)]
mod tests {
    use regex_automata::nfa::thompson::pikevm::PikeVM;

    use super::*;
    use crate::Rng;

    #[test]
    fn agrees_with_the_engine_of_the_library() {
        let tokens: Vec<_> = r"a b é . [ab] \s ^ $ (?m:^) (?m:$) \b (?i)A * + ? {2} | (a|\b) (b*$)"
            .split(' ')
            .collect();
        let random = |rng: &mut Rng, parts: &[&str]| -> String {
            (0..rng.below(7))
                .map(|_| parts[rng.below(parts.len())])
                .collect()
        };
        for seed in 0..2000 {
            let (rng, free) = (&mut Rng::new(seed), &mut |_| Ok(()));
            let pattern = random(rng, &tokens);
            let Ok(mut regex) = Regex::new(&pattern, 1 << 20, free) else {
                assert!(PikeVM::new(&pattern).is_err(), "seed {seed}");
                continue;
            };
            for (extent, pattern) in [
                (Extent::Whole, format!("^(?:{pattern})$")),
                (Extent::Anywhere, pattern),
            ] {
                let model = PikeVM::new(&pattern).unwrap();
                for _ in 0..20 {
                    let text = random(rng, &["a", "b", "é", " ", "\n"]);
                    let expected = model.is_match(&mut model.create_cache(), &text);
                    let found = regex.is_match(text.as_bytes(), extent, free);
                    assert_eq!(found, Ok(expected), "seed {seed}: {pattern} on {text:?}");
                }
            }
        }
    }

    #[test]
    fn search_continues_when_the_dfa_starts_afresh() {
        let (mut rng, free) = (Rng::new(1), &mut |_| Ok(()));
        let mut regex = Regex::new("^[ab]*a[ab]{20}$", 1 << 20, free).unwrap();
        let mut text: Vec<u8> = (0..50_000).map(|_| b"ab"[rng.below(2)]).collect();
        for byte in *b"ab" {
            text[50_000 - 21] = byte;
            assert_eq!(
                regex.is_match(&text, Extent::Anywhere, free),
                Ok(byte == b'a')
            );
            assert!(regex.dfa.bytes < 2 * DFA_BYTES_MAX);
        }
    }
}
