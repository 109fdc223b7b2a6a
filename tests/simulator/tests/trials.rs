//! The long runs of the simulator, for `.ci/long-tests`.

mod program;

use std::io::{BufRead, BufReader};
use std::process::Stdio;

use program::{command, pass, simulate, simulations};

/// Returns whether a trial fails with this symptom, and stops the run as soon as one does.
fn fails_with(line: &str, symptom: &str, output: &mut String) -> bool {
    let run = command(line).stdout(Stdio::piped()).spawn();
    let mut run = run.expect("the simulator starts");
    let mut lines = BufReader::new(run.stdout.take().expect("a pipe")).lines();
    let is_found = lines.any(|line| {
        let line = line.expect("the output is text");
        output.extend([&line, "\n"]);
        line.starts_with("FAILED") && line.contains(symptom)
    });
    run.kill().and_then(|()| run.wait()).expect("the run ends");
    is_found
}

simulations! {
    fn the_aof_and_snapshots_survive_every_crash_point() {
        pass("crash-points --only enable-aof,rewrite-aof,load,import-snapshot,snapshot,flushall,sealed-backup");
    }

    fn resyncs_survive_every_crash_point() {
        pass("crash-points --only full-resync,partial-resync,quarantine,healing");
    }

    fn promotions_survive_every_crash_point() {
        pass("crash-points --only promotion,switchover,pair-switchover/none/durable");
    }

    // `.ci/nightly` runs all points of pairs.
    fn the_survivor_of_a_pair_serves_again() {
        pass("crash-points --only pair-loss --every 101");
    }

    fn reverse_failover_keeps_the_promised_keys() {
        pass("crash-points --only reverse-failover/cluster/async/primary-survives,reverse-failover/group/durable/primary-survives");
    }

    fn migrations_survive_every_crash_point() {
        pass("crash-points --only migration,key-migration,database-kind/aof/durable");
    }

    fn the_endpoint_hides_every_crash_point() {
        pass("crash-points --only endpoint-requests,endpoint-switchover/aof,endpoint-migration/none");
    }

    fn the_endpoint_behaves_like_one_server_or_closes_the_connection() {
        pass("schedules --endpoint --count 50");
    }

    // `.ci/nightly` runs their other settings.
    fn the_other_operations_survive_every_crash_point_in_one_setting() {
        let cases = "backup/aof/async,restore/snapshots/durable,upgrade/aof/async,drop-index/aof/durable,empty-spare/snapshots/async";
        pass(&format!("crash-points --only {cases},scale-out/aof/async,scale-in/snapshots/async,drain/aof/durable,relocation/none/durable"));
    }

    // `.ci/nightly` runs all points and settings.
    fn a_rolling_upgrade_and_its_rollback_survive_failovers_and_crashes() {
        pass("crash-points --only rolling-group/none/durable,rolling-cluster/aof/durable --every 41");
        // A cleanly stopped replica has the only complete copy, and its primary runs an earlier release.
        pass("crash-points --only rolling-group/snapshots/durable --points power");
    }

    fn eviction_needs_a_lease_and_reaches_the_replicas() {
        pass("crash-points --only eviction/aof/durable,leaseless-eviction/none/async --every 3");
    }

    fn a_jump_of_the_wall_clock_neither_ends_nor_prolongs_a_pause() {
        pass("crash-points --only clock-jumps --points last");
    }

    fn members_find_new_addresses_within_seconds() {
        pass("crash-points --only address-change --points last");
    }

    // `.ci/explore` tries new seeds.
    fn random_schedules_keep_their_promises_and_converge() {
        pass("schedules --count 200");
        pass("schedules --count 40 --tier");
        pass("schedules --count 20 --compress");
        pass("schedules --count 10 --tier --compress");
    }

    // One seed for each first fault in each layout.
    fn nodes_without_settings_keep_the_promise_of_the_defaults() {
        pass("promise --count 47");
    }

    fn each_mode_keeps_its_promises_in_every_layout_and_with_all_files() {
        pass("contract");
    }

    // `.ci/explore` and `.ci/nightly` run all stories, with every kind of persistence.
    fn a_group_across_regions_moves_its_primary_only_when_it_should() {
        let stories = ["blip", "split", "loss", "late-loss", "gradual-loss", "force", "neighbour", "evacuation", "storm"];
        pass(&format!("contract --regions --only {}", stories.map(|it| format!("{it}/group/aof")).join(",")));
    }

    fn a_cluster_across_regions_keeps_the_promises_of_each_mode() {
        let stories = ["split", "loss", "stranded", "planned", "crash"];
        pass(&format!("contract --regions --only {}", stories.map(|it| format!("{it}/cluster/aof")).join(",")));
    }

    // These seeds choose paths that lose packets.
    fn lost_packets_neither_postpone_the_return_home_nor_strand_a_durable_shard() {
        for line in [
            "--seed 3549443752 --only loss/cluster/snapshots/async",
            "--seed 3046536193 --only stranded/cluster/aof/durable",
            "--seed 3572719089 --only calm/group/snapshots/durable",
        ] {
            let (has_passed, output) = simulate(&format!("contract --regions {line}"));
            assert!(has_passed, "{output}");
        }
    }

    // `.ci/nightly` runs all points of two sites.
    fn a_switch_of_sites_keeps_one_writable_site_and_every_write() {
        pass("crash-points --only site-switch/group/durable --points primary --every 4");
        pass("crash-points --only site-switch/cluster/durable,site-loss-switch/cluster/durable --every 37");
    }

    fn a_promotion_during_a_migration_keeps_the_keys_of_the_standby() {
        pass("crash-points --only site-loss-slow-target/cluster/durable --every 6");
        pass("crash-points --only site-loss-cut,site-loss-late-contact,site-loss-key-migration/cluster/durable --points last");
    }

    fn a_site_follows_and_returns_after_a_crash() {
        pass("crash-points --only site-follow/group/durable,site-return/group/durable --every 29");
        pass("crash-points --only site-follow-alone/group/durable --points appendonlydir");
        pass("crash-points --only site-follow-alone/group/async --points incr.aof");
    }

    fn random_schedules_of_two_sites_converge() {
        pass("schedules --sites --count 8");
    }

    fn the_latest_promotion_wins_and_every_write_is_kept_or_quarantined() {
        pass("schedules --promotions --count 8");
    }

    fn each_planted_bug_is_found() {
        for (bug, line, symptom) in [
            ("MissingFsync", "crash-points --only snapshot/snapshots/standalone", "has exited"),
            ("EarlyPosition", "crash-points --only full-resync/aof/durable --points send", "differs from its primary"),
            ("SkippedQuarantine", "crash-points --only quarantine/aof/async --points last", "in no quarantine file"),
            ("EarlyDeletion", "crash-points --only migration/snapshots/async --points power", "must be Present"),
            ("ForgottenDatabase", "crash-points --only migration/aof/durable --points last", "must be Present"),
            ("EarlyAcknowledgement", "crash-points --only quarantine/aof/durable --points last", "must be Present"),
            ("IgnoredReceipt", "crash-points --only endpoint-requests/none --points forwarded", "not linearizable"),
            ("LeakedPause", "crash-points --only switchover/aof/async", "acknowledge the last write"),
            ("UnleasedEviction", "crash-points --only leaseless-eviction/none/async --points last", "without a lease has evicted"),
            ("UnheldStream", "crash-points --only site-loss-cut-target/cluster/durable --points last", "the promotion has lost"),
            ("UncheckedRestart", "crash-points --only site-loss-late-contact", "both sites were writable"),
            ("UnrecordedResync", "crash-points --only site-follow-alone/group/durable --points base.rdb", "to converge"),
            ("EarlyYield", "crash-points --only site-switch-slow-stream/group/durable --points last", "must be Present"),
            ("SkippedQuarantine", "crash-points --only site-loss-cut-source/cluster/durable --points last", "in no quarantine file"),
            ("ForgottenRestart", "contract --only primary-last/witness/aof/async", "writes are lost"),
            ("IgnoredStaleness", "contract --only stale/witness/none/async", "and the limit is"),
            ("IgnoredStop", "contract --only ahead/witness/aof/async", "writes are lost"),
            ("DistrustedFinalSnapshot", "contract --only alone/witness/snapshots/async", "does not serve"),
            ("EndlessWait", "contract --only outage/witness/snapshots/async", "does not serve"),
            ("ShortGrant", "contract --regions --only force/group/none/async", "have served at the same time"),
            ("IgnoredRegionDelay", "contract --regions --only loss/group/none/async", "the other region has served after"),
            ("UnsyncedDefault", "promise --only powercut/standalone --count 3", "writes are lost"),
            ("DistrustedAof", "promise --only losthost/witness --count 8", "does not serve"),
            ("FlagChoosesFiles", "promise --only aofoff/standalone --count 3", "writes are lost"),
            ("IgnoredChecksum", "promise --only damageddisk/standalone --count 8", "has a Flipped"),
            ("UnconfirmedRead", "contract --only unconfirmed/three/aof/durable", "not linearizable"),
        ] {
            // Under one seed, a timer can fire within the few milliseconds in which a crash exposes this bug.
            let seeds = if bug == "UnrecordedResync" { 5 } else { 1 };
            let mut outputs = String::new();
            let is_found = (0..seeds)
                .any(|seed| fails_with(&format!("{line} --plant {bug} --seed {seed}"), symptom, &mut outputs));
            assert!(is_found, "{bug}: {outputs}");
        }
    }
}
