//! End-to-end tests of `almandine drill`: output and cleanup.

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use almandine_tests::process::{Directory, wait};

use crate::command_line::process::{almandine, almandine_with};

#[test]
fn all_scenarios_pass_and_clean_up() {
    let dir = Directory::new();
    let temporary = dir.path("");
    let environment = [("TMPDIR", temporary.to_str().unwrap())];
    let run = almandine_with(&environment, &["drill", "--rounds", "1", "--seed", "7"], "");
    assert_eq!((run.code, run.err.as_str()), (0, ""), "{}", run.out);
    for expected in [
        "seed 7; logs and data are in ",
        "reverse: two nodes",
        "automatic: three nodes",
        "writes acknowledged; killing A (kill -9)",
        "CLUSTER FAILOVER FORCE on B: OK after ",
        "CLUSTER FAILOVER FORCE on A: OK after ",
        "PASSED: 3 failovers, ",
    ] {
        assert!(run.out.contains(expected), "{expected}: {}", run.out);
    }
    let cells =
        |line: &str| -> Vec<String> { line.split_whitespace().map(str::to_owned).collect() };
    let rows: Vec<Vec<String>> = run.out.lines().map(cells).collect();
    let changes = [["reverse", "A", "->", "B"], ["reverse", "B", "->", "A"]];
    for change in changes {
        let row = rows
            .iter()
            .find(|row| row.starts_with(&change.map(str::to_owned)));
        let row = row.unwrap_or_else(|| panic!("{change:?}: {}", run.out));
        // The counts follow the write gap and rejoin time, each with its unit.
        let counts: Vec<u64> = row[8..].iter().map(|cell| cell.parse().unwrap()).collect();
        let [acknowledged, lost, duplicates] = counts[..] else {
            panic!("{row:?}");
        };
        assert!(acknowledged >= 200, "{row:?}");
        assert_eq!((lost, duplicates), (0, 0), "{row:?}");
    }
    let leftovers: Vec<_> = fs::read_dir(&temporary).unwrap().collect();
    assert!(leftovers.is_empty(), "{leftovers:?}");
}

#[test]
fn the_loss_of_a_region_is_staged_and_the_primary_returns() {
    let run = almandine(&["drill", "--scenario", "region", "--writers", "1"]);
    assert_eq!((run.code, run.err.as_str()), (0, ""), "{}", run.out);
    for expected in [
        "killing B and A (kill -9)",
        "the primary has returned to the home region",
        "PASSED: 1 failovers, ",
    ] {
        assert!(run.out.contains(expected), "{expected}: {}", run.out);
    }
}

#[test]
fn the_endpoint_hides_every_event() {
    let run = almandine(&["drill", "--endpoint", "--writers", "2"]);
    assert_eq!((run.code, run.err.as_str()), (0, ""), "{}", run.out);
    for expected in [
        "switched over from A",
        "killed C",
        "froze A",
        "moved the slots",
        "PASSED: ",
    ] {
        assert!(run.out.contains(expected), "{expected}: {}", run.out);
    }
}

#[test]
fn supports_witness_and_keep_flags() {
    let dir = Directory::new();
    let temporary = dir.path("");
    let environment = [("TMPDIR", temporary.to_str().unwrap())];
    let args = [
        "drill",
        "--scenario",
        "automatic",
        "--witness",
        "--keep",
        "--writers",
        "2",
    ];
    let run = almandine_with(&environment, &args, "");
    assert_eq!(run.code, 0, "{}", run.out);
    assert!(run.out.contains("witness at port"), "{}", run.out);
    let kept = run
        .out
        .lines()
        .find_map(|line| line.strip_prefix("logs and data are kept in "));
    let log = Path::new(kept.unwrap()).join("automatic/A/log");
    assert!(
        fs::read_to_string(log)
            .unwrap()
            .contains("Ready to accept connections")
    );
}

#[test]
fn rejects_invalid_flags() {
    for (args, reason) in [
        (&["drill", "--scenario", "x"][..], "invalid value 'x'"),
        (&["drill", "--rounds", "0"], "0 is not in"),
        (&["drill", "x"], "unexpected argument 'x'"),
    ] {
        let run = almandine(args);
        assert_eq!(run.code, 2, "{args:?}");
        assert!(run.err.contains(reason), "{args:?}: {}", run.err);
    }
}

/// A running drill that has reached its first kill.
struct Drill {
    child: Child,
    dir: Directory,
}

impl Drill {
    fn start() -> Drill {
        let dir = Directory::new();
        let mut child = Command::new(almandine_tests::process::build::almandine())
            .args(["drill", "--scenario", "reverse", "--rounds", "1000"])
            .env("TMPDIR", dir.path(""))
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
        let reached_kill = lines.any(|line| line.unwrap().contains("kill -9"));
        assert!(reached_kill, "{:?}", child.wait());
        Drill { child, dir }
    }

    fn signal(&self, name: &str) {
        let kill = format!("kill -{name} {}", self.child.id());
        let status = Command::new("sh").args(["-c", &kill]).status().unwrap();
        assert!(status.success());
    }

    /// Counts the processes whose command line contains the drill's directory.
    fn nodes(&self) -> usize {
        let dir = self.dir.path("");
        let processes = fs::read_dir("/proc").unwrap();
        let lines = processes.map(|process| fs::read(process.unwrap().path().join("cmdline")));
        let mentions_dir =
            |line: &Vec<u8>| String::from_utf8_lossy(line).contains(dir.to_str().unwrap());
        lines.flatten().filter(mentions_dir).count()
    }
}

impl Drop for Drill {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[test]
fn sigint_stops_nodes_and_removes_files() {
    let mut drill = Drill::start();
    wait("nodes run", || drill.nodes() > 0);
    drill.signal("INT");
    assert_eq!(drill.child.wait().unwrap().code(), Some(130));
    assert_eq!(drill.nodes(), 0);
    let leftovers: Vec<_> = fs::read_dir(drill.dir.path("")).unwrap().collect();
    assert!(leftovers.is_empty(), "{leftovers:?}");
}

#[test]
fn nodes_exit_when_drill_is_killed() {
    let drill = Drill::start();
    wait("nodes run", || drill.nodes() > 0);
    drill.signal("KILL");
    wait("the nodes have exited", || drill.nodes() == 0);
}
