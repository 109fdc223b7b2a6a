use std::collections::BTreeMap;

use super::*;

const MB: u64 = 1 << 20;

/// A node that uses `used` of `limit` MB, and optionally of a tier.
fn node(used: u64, limit: u64, tier: Option<(u64, u64)>) -> Capabilities {
    Capabilities {
        memory: (used * MB, limit * MB),
        tier: tier.map(|(used, capacity)| TierVitals {
            usage: (used * MB, capacity * MB),
            ..TierVitals::default()
        }),
        ..Capabilities::default()
    }
}

/// Returns the only shortfall of a standby, or nothing.
#[track_caller]
fn shortfall(primary: &Capabilities, standby: &Capabilities) -> String {
    let mut found = shortfalls(primary, standby, Relation::Standby);
    assert!(found.len() <= 1, "{found:?}");
    found.pop().map(|it| it.text).unwrap_or_default()
}

#[test]
fn a_successor_that_would_evict_what_its_primary_keeps_is_unfit() {
    let tiered = || node(100, 100, Some((300, 1000)));
    for (primary, successor, cause) in [
        (node(95, 0, None), node(95, 100, None), "smaller maxmemory"),
        (
            node(95, 200, None),
            node(95, 100, None),
            "smaller maxmemory",
        ),
        (tiered(), node(400, 100, None), "lacks the tier"),
        (tiered(), node(400, 420, None), "lacks the tier"),
        (tiered(), node(200, 100, Some((200, 200))), "smaller tier"),
        (node(70, 100, None), node(101, 100, None), "more memory"),
        (node(100, 100, None), node(120, 100, None), "more memory"),
    ] {
        let text = shortfall(&primary, &successor);
        assert!(text.contains(cause), "{primary:?} {successor:?}: {text}");
    }
}

#[test]
fn a_successor_with_space_or_with_the_same_full_cache_is_fit() {
    for (primary, successor) in [
        (node(50, 0, None), node(50, 100, None)),
        (node(100, 100, None), node(103, 100, None)),
        (node(1000, 1000, None), node(1000, 980, None)),
        (node(3, 1, None), node(3, 1, None)),
        (node(15, 16, None), node(16, 16, None)),
        (node(400, 0, None), node(100, 100, Some((300, 1000)))),
        (node(100, 100, Some((300, 1000))), node(400, 500, None)),
        (
            node(100, 100, Some((990, 1000))),
            node(105, 100, Some((950, 950))),
        ),
    ] {
        assert_eq!(shortfall(&primary, &successor), "", "{successor:?}");
    }
}

#[test]
fn without_a_report_a_node_still_finds_that_its_copy_does_not_fit() {
    let is_fit = |own| shortfalls_without_report(&own).is_empty();
    assert!(!is_fit(node(201, 200, None)));
    assert!(is_fit(node(199, 200, None)) && is_fit(node(400, 0, None)));
    assert!(is_fit(node(201, 200, Some((300, 1000)))));
}

#[test]
fn the_loss_of_its_primary_does_not_make_a_successor_fit() {
    let successor = node(105, 100, None);
    let last_report = node(90, 100, None).with_definitions_of(&successor);
    assert!(shortfall(&last_report, &successor).contains("more memory"));
}

#[test]
fn a_full_disk_makes_a_successor_unfit_unless_its_primary_is_about_as_full() {
    let with_free = |free| Capabilities {
        disk: Some(DiskVitals {
            free,
            needed: 10,
            ..DiskVitals::default()
        }),
        ..Capabilities::default()
    };
    assert!(shortfall(&with_free(10), &with_free(9)).contains("disk space"));
    assert!(shortfall(&with_free(8), &with_free(2)).contains("disk space"));
    assert_eq!(shortfall(&with_free(8), &with_free(7)), "");
}

#[test]
fn a_standby_needs_the_endpoint_and_its_replicas_before_anything_uses_them() {
    let primary = Capabilities {
        forwarded_clients: Some(0),
        required_replicas: 1,
        ..Capabilities::default()
    };
    let successor = Capabilities {
        forwarded_clients: None,
        ..primary.clone()
    };
    let count = |relation| shortfalls(&primary, &successor, relation).len();
    assert_eq!((count(Relation::Replica), count(Relation::Standby)), (0, 2));
}

#[test]
fn a_missing_index_or_one_that_only_the_successor_still_builds_makes_it_unfit() {
    let with = |indexes, builds_indexes| Capabilities {
        indexes,
        builds_indexes,
        ..Capabilities::default()
    };
    assert!(shortfall(&with(2, false), &with(1, false)).contains("lacks 1 search index"));
    assert!(shortfall(&with(1, false), &with(1, true)).contains("still building"));
    assert_eq!(shortfall(&with(1, true), &with(1, true)), "");
}

#[test]
fn a_password_may_be_missing_only_while_it_is_unused_and_not_the_last() {
    let with = |logins: &[(u64, bool)]| Capabilities {
        users: vec![UserLogins {
            name: "app".to_owned(),
            logins: logins.to_vec(),
        }],
        ..Capabilities::default()
    };
    let successor = with(&[(1, false)]);
    assert_eq!(shortfall(&with(&[(1, true), (2, false)]), &successor), "");
    for logins in [&[(1, false), (2, true)][..], &[(2, false)], &[]] {
        assert!(shortfall(&with(logins), &successor).ends_with("1 user(s): app"));
    }
}

#[test]
fn a_clock_counts_by_its_difference_when_the_report_arrived() {
    let report = Capabilities {
        time_ms: Some(5_000_000),
        ..Capabilities::default()
    };
    let at = |now_ms| {
        let primary = Capabilities::decode(&report.encode(), now_ms).unwrap();
        shortfall(&primary, &Capabilities::default())
    };
    assert_eq!(at(5_009_000), "");
    assert!(at(8_600_000).contains("3600 s ahead of"));
    assert!(at(4_940_000).contains("60 s behind"));
}

#[test]
fn a_successor_may_trust_more_token_issuers_but_not_fewer() {
    let with = |text: &str| Capabilities {
        parameters: BTreeMap::from([(
            "token-issuer".to_owned(),
            Parameter {
                text: text.to_owned(),
                is_list: true,
                ..Parameter::default()
            },
        )]),
        ..Capabilities::default()
    };
    for (primary, successor, is_fit) in [
        ("", "a", true),
        ("a", "b a", true),
        ("a b", "a", false),
        ("a", "ab", false),
    ] {
        let text = shortfall(&with(primary), &with(successor));
        assert_eq!(text.is_empty(), is_fit, "{text}");
    }
}

#[test]
fn the_defaults_of_two_releases_match() {
    let with = |text: &str, is_default| Capabilities {
        parameters: BTreeMap::from([(
            "redis-version".to_owned(),
            Parameter {
                text: text.to_owned(),
                is_default,
                ..Parameter::default()
            },
        )]),
        ..Capabilities::default()
    };
    assert_eq!(shortfall(&with("8.10.0", true), &with("8.12.0", true)), "");
    assert_ne!(shortfall(&with("8.10.0", true), &with("7.0.0", false)), "");
}

#[test]
fn capabilities_match_their_golden_file() {
    let expected = Capabilities {
        parameters: BTreeMap::from([(
            "timeout".to_owned(),
            Parameter {
                text: "60".to_owned(),
                is_default: false,
                sizes: vec![60],
                is_list: false,
            },
        )]),
        clients: (3, 100),
        disk: Some(DiskVitals {
            free: 1,
            total: 2,
            needed: 3,
            shortfall: 4,
        }),
        forwarded_clients: Some(5),
        required_replicas: 1,
        replicas: (1, 2),
        users: vec![UserLogins {
            name: "app".to_owned(),
            logins: vec![(6, true)],
        }],
        libraries: Some(7),
        indexes: 8,
        builds_indexes: true,
        unapplied: BTreeMap::from([("user 'app'".to_owned(), "reason".to_owned())]),
        impairments: vec!["impairment".to_owned()],
        link_error: Some("error".to_owned()),
        rehearsal: 9,
        time_ms: Some(11),
        ..node(10, 20, Some((30, 40)))
    };
    let golden = include_bytes!("../../../tests/data/golden/capabilities.msgpack");
    assert_eq!(expected.encode(), golden);
    assert_eq!(Capabilities::decode(golden, 11), Some(expected));
}

#[test]
fn the_capabilities_that_a_node_of_cluster_version_18_sent_keep_their_bytes() {
    let golden = include_bytes!("../../../tests/data/golden/capabilities-18.msgpack");
    let decoded = Capabilities::decode(golden, 0).unwrap();
    assert_eq!(decoded.parameters["timeout"].text, "60");
    assert_eq!(decoded.clients, (1, 10_000));
    assert_eq!(decoded.encode(), golden);
}
