//! Compares what a primary needs with what a candidate for its role offers.
//!
//! A node calls [`shortfalls`] in each rehearsal, for its primary and for the other site. The results are its defects,
//! on which `status`, the console, the subcommands, the planner and the voters all act.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::text::{bytes, count};
use super::{DiskVitals, TierVitals, is_nearly_full};
use crate::defect::{Defect, DefectKind};

/// A node that uses this share of `maxmemory`, in percent, is already evicting keys or refusing writes.
const AT_LIMIT: u64 = 97;
/// Two nodes with the same data can differ by this much memory, in addition to a tenth of `maxmemory`.
const MEMORY_NOISE: u64 = 1 << 20;
/// A limit counts as smaller only if it is this many percent below the primary's. Limits that are a share of each
/// host's memory differ by less.
const LIMIT_MARGIN: u64 = 3;
/// The clocks of two nodes may differ by this much. It exceeds the time that a report can be in transit.
const CLOCK_MARGIN_MS: u64 = 10_000;
/// A defect names at most this many users.
const NAMES_MAX: usize = 5;

/// What a node provides to its clients. Nodes exchange it as MessagePack with named fields, so a release can add some.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Capabilities {
    /// The parameters that clients depend on, by name. Those that only one of two nodes lists are not compared.
    pub parameters: BTreeMap<String, Parameter>,
    /// The amount in use and its limit, which is 0 if there is none.
    pub memory: (u64, u64),
    pub clients: (u64, u64),
    pub tier: Option<TierVitals>,
    pub disk: Option<DiskVitals>,
    /// The clients that the node serves for entry nodes, or `None` without an endpoint.
    pub forwarded_clients: Option<u64>,
    /// How many replicas the node needs to accept writes.
    pub required_replicas: u32,
    /// The replicas that it would have as a primary, and those that it should have.
    pub replicas: (u32, u32),
    pub users: Vec<UserLogins>,
    /// A hash of the function libraries.
    pub libraries: Option<u64>,
    pub indexes: u64,
    pub builds_indexes: bool,
    /// The cluster-wide settings that the node cannot apply, with the reasons.
    pub unapplied: BTreeMap<String, String>,
    /// For the other site: the texts of the defects that make this node unfit, and why it cannot connect to that site.
    pub impairments: Vec<String>,
    pub link_error: Option<String>,
    /// The number of the rehearsal that has found those.
    pub rehearsal: u64,
    /// For the other site: the node is not a primary with its shard's data, so its usage does not show what that needs.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub lacks_data: bool,
    /// The node's Unix time. `None` for a Redis or Valkey server.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub time_ms: Option<i64>,
    /// How far the node's clock was ahead of the receiver's when this report arrived.
    #[serde(skip)]
    pub clock_lead_ms: i64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Parameter {
    pub text: String,
    /// Defaults always match, so that a release can change one.
    pub is_default: bool,
    /// The numbers that must be at least as large on a successor. Without any, the texts must be equal.
    pub sizes: Vec<u64>,
    /// The text is a list of words, all of which a successor must have.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_list: bool,
}

/// The ways in which one user can log in.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct UserLogins {
    /// Empty if the primary has only counted the user.
    pub name: String,
    /// For each password, a digest that also covers the name and the permissions, and whether a client has logged in
    /// with it. A primary lists none for a user that it already knows a candidate to lack.
    pub logins: Vec<(u64, bool)>,
}

/// What a candidate is to the primary.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Relation {
    Replica,
    /// The primary of the counterpart at the standby.
    Standby,
}

impl Capabilities {
    pub fn encode(&self) -> Vec<u8> {
        rmp_serde::to_vec_named(self).expect("encoding to memory cannot fail")
    }

    /// Decodes a report that has arrived at the Unix time `now_ms`.
    pub fn decode(bytes: &[u8], now_ms: i64) -> Option<Capabilities> {
        let report: Capabilities = rmp_serde::from_slice(bytes).ok()?;
        Some(Capabilities {
            clock_lead_ms: report.time_ms.map_or(0, |it| it.saturating_sub(now_ms)),
            ..report
        })
    }

    /// Takes this primary to have the libraries and indexes that `candidate` has. It stands in for a current report, which
    /// a lost primary does not give.
    #[must_use]
    pub fn with_definitions_of(self, candidate: &Capabilities) -> Capabilities {
        Capabilities {
            libraries: candidate.libraries,
            indexes: candidate.indexes,
            ..self
        }
    }

    /// Returns the limit at which this node evicts nothing when it replaces `primary`, or `None` if its own is right.
    pub fn limit_to_inherit(&self, primary: Option<&Capabilities>) -> Option<u64> {
        let (needed, limit) = self.memory;
        let tolerated = match primary {
            // A full cache evicts anyway.
            Some(primary) if primary.is_full() => return None,
            Some(primary) if primary.maxmemory() > limit => 0,
            // The cache may have filled since its last report.
            _ => limit / 10 + MEMORY_NOISE,
        };
        // The headroom is for the clients that the node is about to get.
        let inherited = needed.saturating_add(needed / 16 + MEMORY_NOISE);
        (self.excess_memory() > tolerated && !self.can_spill()).then_some(inherited)
    }

    /// Whether the node is already evicting keys or refusing writes.
    fn is_full(&self) -> bool {
        self.memory.0 >= self.maxmemory() / 100 * AT_LIMIT
    }

    fn maxmemory(&self) -> u64 {
        match self.memory {
            (_, 0) => u64::MAX,
            (_, limit) => limit,
        }
    }

    fn tier_capacity(&self) -> u64 {
        self.tier.map_or(0, |it| it.usage.1)
    }

    fn can_spill(&self) -> bool {
        self.tier
            .is_some_and(|it| !it.is_exhausted && !is_nearly_full(it.usage))
    }

    fn excess_memory(&self) -> u64 {
        self.memory.0.saturating_sub(self.maxmemory())
    }

    fn describe_eviction(&self, cause: &str) -> String {
        let (used, limit) = (bytes(self.memory.0), bytes(self.memory.1));
        format!(
            "{cause} and would evict keys or refuse writes: it uses {used} with maxmemory {limit}"
        )
    }
}

impl Parameter {
    fn is_met_by(&self, other: &Parameter) -> bool {
        let mut sizes = self.sizes.iter().zip(&other.sizes);
        let is_offered = |word| other.text.split(' ').any(|it| it == word);
        (self.is_default && other.is_default)
            || (self.is_list && self.text.split_whitespace().all(is_offered))
            || self.text == other.text
            || (!self.sizes.is_empty() && sizes.all(|(needed, offered)| needed <= offered))
    }
}

impl UserLogins {
    /// Whether the user has the same permissions on a node with these digests, and can log in there. A missing password
    /// counts only if it is the last one or in use, so that it can be changed node by node.
    pub fn is_met_by(&self, digests: &BTreeSet<u64>) -> bool {
        let mut logins = self.logins.iter();
        self.logins.iter().any(|(it, _)| digests.contains(it))
            && logins.all(|(it, is_in_use)| !is_in_use || digests.contains(it))
    }
}

/// Returns what clients would notice if `candidate` took the place of `primary`, the worst first. Each text continues
/// from the name of the candidate.
pub fn shortfalls(
    primary: &Capabilities,
    candidate: &Capabilities,
    relation: Relation,
) -> Vec<Defect> {
    let pair = Pair {
        primary,
        candidate,
        relation,
    };
    let found = [
        (DefectKind::Limits, pair.memory()),
        (DefectKind::Limits, pair.replicas()),
        (DefectKind::Limits, pair.clients()),
        (DefectKind::Clock, pair.clock()),
        (DefectKind::Disk, pair.disk()),
        (DefectKind::Users, pair.unapplied()),
        (DefectKind::Users, pair.users()),
        (DefectKind::Functions, pair.libraries()),
        (DefectKind::Indexes, pair.indexes()),
        (DefectKind::Parameters, pair.endpoint()),
    ];
    found
        .into_iter()
        .filter_map(|(kind, text)| Some(Defect::new(kind, text?)))
        .chain(pair.parameters())
        .collect()
}

/// Returns the [`shortfalls`] of a standby that has no report from the active site. It cannot know whether that site
/// was evicting keys too, so any excess over `maxmemory` counts.
pub fn shortfalls_without_report(standby: &Capabilities) -> Vec<Defect> {
    let cause = "has no report of the active site's memory, exceeds its own limit";
    let excess = (standby.excess_memory() > 0 && !standby.can_spill())
        .then(|| Defect::new(DefectKind::Limits, standby.describe_eviction(cause)));
    let others = shortfalls(standby, standby, Relation::Standby);
    excess.into_iter().chain(others).collect()
}

struct Pair<'a> {
    primary: &'a Capabilities,
    candidate: &'a Capabilities,
    relation: Relation,
}

impl Pair<'_> {
    fn primary_name(&self) -> &'static str {
        match self.relation {
            Relation::Replica => "its primary",
            Relation::Standby => "the active site",
        }
    }

    /// The candidate holds a copy and evicts nothing, so its own usage shows what the data needs there.
    fn memory(&self) -> Option<String> {
        let (primary, candidate, name) = (self.primary, self.candidate, self.primary_name());
        if candidate.can_spill() || !is_nearly_full(candidate.memory) {
            return None;
        }
        let (_, limit) = candidate.memory;
        // The default size of a tier depends on the free space at startup.
        let similar_limit = primary.maxmemory() / 100 * (100 - LIMIT_MARGIN);
        let needed = similar_limit.saturating_add(primary.tier_capacity() / 8 * 7);
        let is_smaller = limit.saturating_add(candidate.tier_capacity()) < needed;
        let is_exhausted = candidate.tier.is_none_or(|it| it.is_exhausted);
        let tolerated = match primary.is_full() {
            true => (primary.excess_memory()).saturating_add(limit / 10 + MEMORY_NOISE),
            false => MEMORY_NOISE.saturating_sub(primary.maxmemory() - primary.memory.0),
        };
        let cause = if limit < similar_limit && (is_smaller || is_exhausted) {
            format!("has a smaller maxmemory than {name}")
        } else if is_smaller && candidate.tier.is_none() {
            format!("lacks the tier of {name}")
        } else if is_smaller && !is_exhausted {
            format!("has a smaller tier than {name}")
        } else if candidate.excess_memory() > tolerated {
            format!("needs more memory for the data than {name}")
        } else {
            return None;
        };
        Some(candidate.describe_eviction(&cause))
    }

    fn replicas(&self) -> Option<String> {
        let (required, (available, _)) =
            (self.candidate.required_replicas, self.candidate.replicas);
        // A shard that is too small for its own primary's setting is reported as tolerating no failure.
        let is_stricter =
            self.relation == Relation::Standby || required > self.primary.required_replicas;
        (is_stricter && required > available).then(|| {
            format!(
                "would need {required} replica(s) to accept writes but would have {available}; see min-insync and min-replicas-to-write"
            )
        })
    }

    fn clients(&self) -> Option<String> {
        let ((clients, needed), (_, limit)) = (self.primary.clients, self.candidate.clients);
        (limit < needed && is_nearly_full((clients, limit))).then(|| {
            let name = self.primary_name();
            format!("has too small a maxclients for the clients of {name}")
        })
    }

    /// Expiry times are absolute, so a successor judges them by its own clock.
    fn clock(&self) -> Option<String> {
        let lead_ms = (self.candidate.clock_lead_ms).saturating_sub(self.primary.clock_lead_ms);
        let (relation, effect) = match lead_ms {
            0.. => ("ahead of", "early"),
            _ => ("behind", "late"),
        };
        let (length_ms, name) = (lead_ms.unsigned_abs(), self.primary_name());
        let seconds = length_ms.saturating_add(500) / 1000;
        (length_ms > CLOCK_MARGIN_MS).then(|| {
            format!(
                "has a clock that is {seconds} s {relation} {name} and would expire keys {effect}"
            )
        })
    }

    fn disk(&self) -> Option<String> {
        let disk = self.candidate.disk.filter(|it| !it.fits())?;
        // Volumes that fill up together do not forbid the switchover that enlarging one of them may need.
        let is_worse =
            (self.primary.disk).is_none_or(|it| it.fits() || disk.free < it.free / 4 * 3);
        is_worse.then(|| disk.describe())
    }

    fn unapplied(&self) -> Option<String> {
        let mut unapplied = self.candidate.unapplied.iter();
        let (setting, reason) =
            unapplied.find(|(it, _)| !self.primary.unapplied.contains_key(*it))?;
        Some(format!("cannot apply {setting}: {reason}"))
    }

    fn users(&self) -> Option<String> {
        let logins = self.candidate.users.iter().flat_map(|it| &it.logins);
        let digests = BTreeSet::from_iter(logins.map(|&(digest, _)| digest));
        let users = self.primary.users.iter();
        let lacking = Vec::from_iter(users.filter(|it| !it.is_met_by(&digests)));
        let mut text = format!(
            "lacks users of {} or has other passwords or ACL rules for {} user(s)",
            self.primary_name(),
            lacking.len()
        );
        let named = lacking.iter().filter(|it| !it.name.is_empty());
        for (at, user) in named.take(NAMES_MAX).enumerate() {
            text.extend([if at == 0 { ": " } else { " " }, &user.name]);
        }
        (!lacking.is_empty()).then_some(text)
    }

    fn libraries(&self) -> Option<String> {
        (self.primary.libraries? != self.candidate.libraries?)
            .then(|| format!("has other function libraries than {}", self.primary_name()))
    }

    fn indexes(&self) -> Option<String> {
        let (primary, candidate) = (self.primary, self.candidate);
        // The nodes of one site have their indexes in the same Raft log.
        if self.relation == Relation::Standby && candidate.indexes < primary.indexes {
            let (missing, name) = (primary.indexes - candidate.indexes, self.primary_name());
            return Some(format!(
                "lacks {} of {name}; compare FT._LIST",
                count(missing, "search index definition")
            ));
        }
        (candidate.builds_indexes && !primary.builds_indexes)
            .then(|| "is still building a search index".to_owned())
    }

    /// Within a site, an endpoint counts only while it has clients, so that a rolling restart can turn it on.
    fn endpoint(&self) -> Option<String> {
        let clients = self.primary.forwarded_clients?;
        let is_needed = clients > 0 || self.relation == Relation::Standby;
        (is_needed && self.candidate.forwarded_clients.is_none()).then(|| {
            let name = self.primary_name();
            format!("has no endpoint-port and could not serve the endpoint's clients of {name}")
        })
    }

    fn parameters(&self) -> impl Iterator<Item = Defect> {
        self.primary.parameters.iter().filter_map(|(name, needed)| {
            let offered = self.candidate.parameters.get(name)?;
            (!needed.is_met_by(offered)).then(|| {
                let text = format!(
                    "has {name} '{}' where {} has '{}'",
                    offered.text,
                    self.primary_name(),
                    needed.text
                );
                // These decide which clients can log in.
                match name.starts_with("token-") {
                    true => Defect::new(DefectKind::Users, text),
                    false => Defect::new(DefectKind::Parameters, text),
                }
            })
        })
    }
}
