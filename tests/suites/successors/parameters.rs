//! Goes through the parameter table, for a replica and for a standby.

use std::collections::BTreeSet;
use std::{fs, thread};

use almandine_health::Relation;
use almandine_probe::free_port;
use almandine_tests::authority::CertificateAuthority;
use almandine_tests::process::{Server, ServerBuilder};
use almandine_tests::resp::Value;

use super::pair::{Pair, Storage, parameter};
use super::values::{Case, Outcome, cases};

/// A replica must match a primary with a tier, and a standby one without.
fn storage(relation: Relation) -> Storage {
    match relation {
        Relation::Replica => Storage::Tier,
        Relation::Standby => Storage::Memory,
    }
}

/// The files that values refer to.
struct Files(CertificateAuthority);

impl Files {
    fn new() -> Files {
        let other = CertificateAuthority::new();
        fs::write(other.path("password"), "other").expect("a writable directory");
        Files(other)
    }

    fn settings(&self, case: &Case) -> Vec<(&'static str, String)> {
        let fill_in = |value: &str| match value {
            "{port}" => free_port().expect("a free port").to_string(),
            _ => value.replace("{other}/", &self.0.path("")),
        };
        Vec::from_iter(
            case.settings
                .iter()
                .map(|(name, value)| (*name, fill_in(value))),
        )
    }
}

fn flags(settings: &[(&str, String)]) -> Vec<String> {
    Vec::from_iter(
        settings
            .iter()
            .flat_map(|(name, value)| [format!("--{name}"), value.clone()]),
    )
}

fn restart(pair: &mut Pair, settings: &[(&str, String)]) -> Result<(), String> {
    let (flags, (site, node)) = (flags(settings), pair.successor_node());
    site.restart_with(node, &Vec::from_iter(flags.iter().map(String::as_str)))
}

/// Changes the successor by CONFIG SET if that is possible, and otherwise by a restart.
fn change(pair: &mut Pair, settings: &[(&str, String)]) {
    let words = settings
        .iter()
        .flat_map(|(name, value)| [*name, value.as_str()]);
    // A plain CONFIG SET would give the password, the mode and the settings of databases to the primary too.
    let is_shared = settings.iter().any(|it| {
        it.0.starts_with("database-") || it.0.starts_with("requirepass") || it.0 == "ack-mode"
    });
    let local = ["CLUSTER", "SETTINGS", "LOCAL"]
        .into_iter()
        .filter(|_| is_shared);
    let request = Vec::from_iter(local.chain(["CONFIG", "SET"]).chain(words));
    if pair.successor().call(&request).expect("a reply") != Value::ok() {
        restart(pair, settings).expect("the successor starts");
    }
}

/// A node reports a difference only once it has lasted for a while, so several pairs share the cases.
fn harmful_values_are_refused(relation: Relation) {
    const PAIRS: usize = 3;
    let mut cases = cases(relation);
    cases.retain(|it| it.outcome != Outcome::Harmless);
    let mut seen = BTreeSet::new();
    cases.retain(|it| seen.insert(it.settings.clone()));
    thread::scope(|scope| {
        for first in 0..PAIRS {
            let share = cases.iter().skip(first).step_by(PAIRS);
            scope.spawn(move || try_each(relation, share));
        }
    });
}

/// Tries harmful values one at a time.
fn try_each<'a>(relation: Relation, cases: impl Iterator<Item = &'a Case>) {
    let (mut pair, files) = (Pair::start(relation, storage(relation), &[]), Files::new());
    for case in cases {
        let settings = files.settings(case);
        eprintln!("{settings:?}");
        let mut client = pair.successor();
        let original = Vec::from_iter(
            settings
                .iter()
                .map(|(name, _)| (*name, parameter(&mut client, name))),
        );
        match case.outcome {
            Outcome::Harmless => {}
            Outcome::Invalid => {
                let node = ServerBuilder::new(Server::Almandine).args(flags(&settings));
                assert!(node.run().is_err(), "{settings:?}");
            }
            Outcome::NoStart => {
                assert!(restart(&mut pair, &settings).is_err(), "{settings:?}");
                restart(&mut pair, &original).expect("the successor starts");
                pair.wait_for_health();
            }
            Outcome::Refused(symptom) => {
                restart(&mut pair, &settings).expect("the successor starts");
                pair.assert_seen_at_primary_and_refused(symptom);
                restart(&mut pair, &original).expect("the successor starts");
                pair.wait_for_health();
            }
            Outcome::Named(symptom) => {
                change(&mut pair, &settings);
                pair.assert_named_and_refused(symptom);
                change(&mut pair, &original);
                pair.wait_for_health();
            }
            Outcome::Compared => {
                change(&mut pair, &settings);
                pair.assert_named_and_refused(&format!("has {} '", case.name));
                change(&mut pair, &original);
            }
        }
    }
    pair.wait_for_health();
    pair.assert_unnoticed_switchover();
}

/// Starts a successor with all harmless values at once.
fn harmless_values_go_unnoticed(relation: Relation) {
    let (cases, files) = (cases(relation), Files::new());
    let harmless = cases.iter().filter(|it| it.outcome == Outcome::Harmless);
    let mut settings = Vec::from_iter(harmless.flat_map(|it| files.settings(it)));
    eprintln!("{settings:?}");
    // A member can turn on TLS for the bus, but a new node with it cannot join.
    let needs_membership =
        |(name, _): &mut (&str, String)| ["tls-cluster", "endpoint-tls-port"].contains(name);
    let for_a_member = Vec::from_iter(settings.extract_if(.., needs_membership));
    let flags = flags(&settings);
    let args = Vec::from_iter(flags.iter().map(String::as_str));
    Pair::start(relation, storage(relation), &args).assert_unnoticed_switchover();
    if for_a_member.is_empty() {
        return;
    }
    let mut pair = Pair::start(relation, storage(relation), &[]);
    restart(&mut pair, &for_a_member).expect("the successor starts");
    pair.wait_for_health();
    pair.assert_unnoticed_switchover();
}

#[test]
fn a_replica_with_a_harmful_parameter_is_named_and_not_promoted() {
    harmful_values_are_refused(Relation::Replica);
}

#[test]
fn a_standby_with_a_harmful_parameter_is_named_at_both_sites_and_not_switched_to() {
    harmful_values_are_refused(Relation::Standby);
}

#[test]
fn clients_do_not_notice_the_other_parameters_of_a_replica() {
    harmless_values_go_unnoticed(Relation::Replica);
}

#[test]
fn clients_do_not_notice_the_other_parameters_of_a_standby() {
    harmless_values_go_unnoticed(Relation::Standby);
}
