//! Checks that the benchmarks run, and measure only requests that succeed.

use std::time::Duration;

use almandine_tests::bench::{Pinning, ServerSet, long_tail, report};

const UNPINNED: Pinning = Pinning {
    server: None,
    client: None,
};

fn run(suite: &str, selection: &[&str]) -> Result<String, String> {
    let spec = "almandine=almandine".parse()?;
    let servers = ServerSet::start(&[spec], UNPINNED);
    let plan = long_tail::Plan {
        suite: suite.to_owned(),
        selection: selection.iter().map(|it| (*it).to_owned()).collect(),
        rounds: 1,
        time: Duration::ZERO,
        seed: 1,
    };
    servers
        .and_then(|servers| long_tail::run(&servers, &plan, |_| ()))
        .map_err(|error| error.to_string())
}

#[test]
#[ignore = "needs the time of the nightly job"]
fn every_case_succeeds() {
    let report = run(long_tail::CASES, &[]).expect("every case should succeed");
    assert!(report.contains("| lindex-large "), "{report}");
}

#[test]
fn errors_and_misses_are_not_measured() {
    let suite = "[bad]\n\
        load 1 x 1: SET text a\n\
        error: LLEN text\n\
        nested: MULTI ; LLEN text ; EXEC\n\
        miss: GET other\n\
        typo: GET <kye>";
    for (case, reason) in [
        ("error", "WRONGTYPE"),
        ("nested", "WRONGTYPE"),
        ("miss", "null or empty"),
        ("typo", "invalid placeholder"),
        ("absent", "no family or case"),
    ] {
        let error = run(suite, &[case]).expect_err(case);
        assert!(error.contains(reason), "{case}: {error}");
    }
}

#[test]
fn the_report_measures_every_load_with_the_defaults() {
    let plan = report::Plan {
        rounds: 1,
        time: Duration::from_millis(50),
        scale: 0.01,
        pinning: UNPINNED,
        sections: vec!["Defaults with two replicas".to_owned()],
    };
    let spec = "almandine=almandine".parse().expect("a valid server");
    let report = report::run(&[spec], &plan, |_| ()).expect("every load should succeed");
    for row in [
        "90 % reads",
        "SET via the endpoint",
        "SET of 16 KiB",
        "jobs of a queue",
    ] {
        assert!(report.tables.contains(row), "{}", report.tables);
    }
}
