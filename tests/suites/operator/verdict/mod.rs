//! One table of situations, harmful and harmless. In each, `status`, the console, the HTTP checks and the alert rules
//! must agree with each other, and with what a real SET returns.

mod judges;
mod stage;

use std::fs;
use std::os::unix::fs::{FileExt, PermissionsExt};

use almandine_health::Health::{self, Degraded, Healthy, Unavailable};
use almandine_tests::authority::CertificateAuthority;
use almandine_tests::cluster::Port;
use almandine_tests::process::{Directory, LinkFault, Server, Tool, build};

use self::stage::{Stage, cluster, group, standalone};
use crate::fixture::{path, run};

struct Situation {
    /// The page in `docs/guides/runbooks` that deals with it, if any.
    runbook: Option<&'static str>,
    health: Health,
    /// Part of what `status` prints.
    text: &'static str,
    stage: fn() -> Stage,
}

macro_rules! situations {
    ($($name:ident: $runbook:expr, $health:expr, $text:expr, $stage:expr;)+) => {
        const SITUATIONS: &[Situation] = &[$($name::SITUATION),+];
        $(mod $name {
            use super::*;

            pub(super) const SITUATION: Situation =
                Situation { runbook: $runbook, health: $health, text: $text, stage: $stage };

            #[test]
            #[ignore = "needs promtool"]
            fn has_one_verdict() {
                judges::wait_for_agreement(&(SITUATION.stage)(), SITUATION.health, SITUATION.text);
            }
        })+
    };
}

const DURABLE: &str = "--ack-mode durable --min-insync 1 --appendonly yes";
const CACHE: &str = "--maxmemory 16mb --maxmemory-policy allkeys-lru";

situations! {
    the_defaults_without_a_backup: Some("backups-failing"), Healthy, "Survives the loss", || group(3, "");
    a_cluster: None, Healthy, "Survives the loss", || cluster(2, 1);
    a_witness: None, Healthy, "witness", || group(2, "").with_node("--witness yes");
    a_larger_host: None, Healthy, "3 of 3", || group(2, "--maxmemory 1gb").with_node("--maxmemory 2gb");
    a_full_cache_of_nearly_equal_size: None, Healthy, "3 of 3", || {
        let stage = group(3, CACHE).on_primary("CONFIG SET maxmemory 16781312").filled();
        run(stage.port(), "failover").success();
        stage
    };
    a_failover_that_is_over: Some("unplanned-failover"), Healthy, "3 of 3", || {
        let stage = group(3, "");
        let former = stage.primary();
        stage.without(former).awaiting("degraded:").with_restart(former)
    };
    quarantined_writes: Some("quarantined-writes"), Healthy, "quarantined writes", || {
        let stage = group(2, "--appendonly yes --appendfsync always").on_primary("SET a 1").on_primary("WAIT 1 0");
        let (former, replica) = (stage.primary(), stage.replica());
        let stage = stage.without(replica).on_primary("SET b 1").without(former).with_restart(replica);
        stage.after("failover --yes").with_restart(former)
    };
    a_certificate_that_expires_next_week: Some("certificate-expiring"), Healthy, "expires within 14 days", expiring_certificate;

    a_replica_down: Some("node-down"), Degraded, "is down", || group(3, "").without_replica();
    a_replica_with_damaged_files: Some("damaged-files"), Degraded, "is down", damaged_replica;
    a_pair_in_maintenance: None, Degraded, "accepts writes alone", || group(2, "").without_replica();
    a_dead_member_that_was_removed: None, Degraded, "only 3 of its 4 nodes", || {
        group(4, "--cluster-dead-member-timeout 1000").sized().without_replica()
    };
    a_cut_off_replica: None, Degraded, "cut off", || {
        let stage = stage::behind_proxies(3);
        stage.nodes.isolate(stage.replica(), LinkFault::Closed);
        stage.awaiting("cut off").after("failover")
    };
    a_lagging_replica: Some("replica-behind"), Degraded, "too far behind", || {
        let stage = stage::behind_proxies(2);
        stage.nodes.block_between([stage.primary(), stage.replica()], Port::Client, LinkFault::Silent);
        stage
    };
    a_replica_that_differs: Some("replica-differs"), Degraded, "number of keys differs", || {
        let stage = group(3, "--replica-auto-heal no --enable-debug-command yes");
        // This command is not replicated.
        stage.on_primary("DEBUG POPULATE 1")
    };
    another_token_issuer: Some("defects"), Degraded, "token-issuer", other_issuer;
    a_clock_that_is_an_hour_ahead: None, Degraded, "would expire keys early", fast_clock;
    a_changed_acl_file: None, Degraded, "aclfile", changed_acl_file;
    a_user_on_the_primary_alone: Some("settings-differ"), Degraded, "lacks users", || {
        group(3, "").on_primary("CLUSTER SETTINGS LOCAL ACL SETUSER app on >secret")
    };
    nearly_all_connections: Some("too-many-clients"), Degraded, "connection limit", || {
        standalone("--maxclients 100").with_clients(92)
    };
    memory_that_is_nearly_full: None, Degraded, "memory is nearly full", || {
        standalone("--maxmemory-policy volatile-lru").on_primary("SETRANGE k 50000000 x").limited_to_percent(105)
    };
    an_index_that_does_not_fit: Some("index-unavailable"), Degraded, "search index", failed_index;
    a_damaged_tier: Some("tier-failing"), Degraded, "values in the tier are unreadable", damaged_tier;
    a_lost_standby: Some("standby-behind"), Degraded, "standby is unreachable", || {
        let (active, standby) = (group(1, ""), group(1, ""));
        drop(standby.after(&format!("standby follow --from 127.0.0.1:{}", active.port())));
        active
    };

    too_few_replicas: None, Unavailable, "too few replicas", || {
        group(3, "--min-replicas-to-write 2").without_replica()
    };
    full_memory_under_a_volatile_policy: Some("memory-full"), Unavailable, "memory is full", || {
        let stage = group(3, "--maxmemory-policy volatile-lru").on_primary("SETRANGE k 20000000 x");
        stage.on_primary("CLUSTER SETTINGS CONFIG SET maxmemory 16mb")
    };
    a_full_disk: Some("disk-full"), Unavailable, "cannot", || {
        let stage = stage::with_file_limits();
        stage.nodes.limit_files(0, 1);
        stage
    };
    a_long_pause: Some("requests-are-slow"), Unavailable, "CLIENT PAUSE", || {
        standalone("").on_primary("CLIENT PAUSE 600000 WRITE")
    };
    a_lost_quorum: Some("quorum-lost"), Unavailable, "almandine failover", || {
        group(3, "").without_replica().without_replica()
    };
    a_pair_without_its_primary: None, Unavailable, "almandine failover", || {
        let stage = group(2, "");
        let primary = stage.primary();
        stage.without(primary)
    };
    a_durable_pair_without_its_replica: None, Unavailable, "almandine failover", || {
        group(2, DURABLE).without_replica()
    };
    a_takeover_behind_a_partition: Some("two-primaries"), Unavailable, "two primaries", || {
        let stage = stage::behind_proxies(3);
        let replica = stage.replica();
        stage.nodes.isolate(replica, LinkFault::Closed);
        stage.nodes.call_ok(replica, "CLUSTER FAILOVER TAKEOVER");
        stage
    };
    a_lost_shard: Some("shard-without-a-primary"), Unavailable, "is down", || cluster(3, 0).without(2);
    a_seed_that_never_joins: Some("node-does-not-join"), Unavailable, "waiting for these seeds", stage::forming;
}

/// Two separate groups have no common verdict. `availability::runbooks` tests that page.
const NO_ONE_DEPLOYMENT: &str = "split-groups";

#[test]
fn every_runbook_has_a_situation() {
    let dir = format!("{}/../docs/guides/runbooks", almandine_tests::DIR);
    let staged = SITUATIONS.iter().filter_map(|it| it.runbook);
    let staged = Vec::from_iter(
        staged
            .chain([NO_ONE_DEPLOYMENT])
            .map(|it| format!("{it}.md")),
    );
    for page in fs::read_dir(dir).expect("the manual").flatten() {
        let name = page.file_name().to_string_lossy().into_owned();
        assert!(staged.contains(&name), "{name}");
    }
}

fn expiring_certificate() -> Stage {
    let authority = CertificateAuthority::new();
    authority.issue_with("server", |certificate| {
        let now = std::time::SystemTime::now();
        certificate.not_after = (now + std::time::Duration::from_secs(7 * 86_400)).into();
    });
    let port = almandine_probe::free_port().expect("a free port");
    let args = authority.args("server").join(" ");
    standalone(&format!("--tls-port {port} {args}")).keeping(authority)
}

fn damaged_replica() -> Stage {
    let stage = group(3, "--appendonly yes");
    let replica = stage.replica();
    let mut stage = stage.without(replica);
    // A member replaces damaged files by itself, but not a command that it does not know.
    let dir = stage.nodes.dir(replica).path("appendonlydir");
    fs::write(
        dir.join("appendonly.aof.manifest"),
        "file unknown seq 1 type i\n",
    )
    .expect("a writable file");
    fs::write(dir.join("unknown"), "*1\r\n$7\r\nUNKNOWN\r\n").expect("a writable directory");
    if stage.nodes.restart(replica).is_ok() {
        assert_ne!(stage.nodes.wait_for_exit(replica), Some(0));
    }
    stage
}

fn other_issuer() -> Stage {
    let dir = Directory::new();
    let key = r#"{"kty":"OKP","crv":"Ed25519","alg":"EdDSA","kid":"a","x":"11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo"}"#;
    fs::write(dir.path("keys"), format!(r#"{{"keys":[{key}]}}"#)).expect("a writable directory");
    let keys = path(&dir, "keys");
    let args = format!("--token-audience a --token-keys-file {keys} --token-issuer east");
    group(2, &args)
        .with_node("--token-issuer west")
        .keeping(dir)
}

fn fast_clock() -> Stage {
    let dir = Directory::new();
    let (library, script) = (path(&dir, "clock.so"), dir.path("almandine"));
    let source = format!("{}/data/deployments/fast-clock.c", almandine_tests::DIR);
    let compiler = Tool::named("cc").args(["-shared", "-fPIC", "-o", &library, &source]);
    compiler.run(b"").success();
    let server = build::almandine();
    let line = format!("LD_PRELOAD='{library}' exec '{}' \"$@\"", server.display());
    fs::write(&script, format!("#!/bin/sh\n{line}\n")).expect("a writable directory");
    fs::set_permissions(&script, fs::Permissions::from_mode(0o755)).expect("a file of this user");
    let mut stage = group(3, "");
    let replica = stage.replica();
    let restarted = stage.nodes.restart_as(replica, Server::at(script));
    restarted.expect("the node starts");
    stage.keeping(dir)
}

fn changed_acl_file() -> Stage {
    let dir = Directory::new();
    let write = |password| {
        let users = format!("user default on nopass ~* &* +@all\nuser app on >{password}\n");
        fs::write(dir.path("users"), users).expect("a writable directory");
    };
    write("leaked");
    let stage = standalone(&format!("--aclfile {}", path(&dir, "users")));
    write("fresh");
    let stage = stage
        .awaiting("aclfile")
        .on_primary("ACL LOAD")
        .awaiting("healthy:");
    write("newer");
    stage.keeping(dir)
}

fn failed_index() -> Stage {
    let mut stage = standalone("--maxmemory-policy allkeys-lru");
    for key in 0..2000 {
        stage = stage.on_primary(&format!("HSET {key} v {key:A<3072}"));
    }
    let stage = stage
        .limited_to_percent(115)
        .on_primary("CONFIG SET maxmemory-policy noeviction");
    stage.on_primary("FT.CREATE i SCHEMA v VECTOR FLAT 6 TYPE FLOAT32 DIM 768 DISTANCE_METRIC L2")
}

fn damaged_tier() -> Stage {
    let stage = standalone("--tier-dir tier --tier-size 64mb --tier-spill-all yes");
    let stage = stage.on_primary("SET cold value").on_primary("SAVE");
    let files = fs::read_dir(stage.nodes.dir(0).path("tier")).expect("a tier");
    for file in files.flatten() {
        let file = fs::File::options().write(true).open(file.path());
        let written = file.and_then(|it| it.write_all_at(&[7; 1 << 20], 0));
        written.expect("a writable file");
    }
    assert!(stage.nodes.call(0, "GET cold").is_error());
    stage
}
