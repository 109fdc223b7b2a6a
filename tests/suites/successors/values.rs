//! Another value for every parameter, and what must follow from it.

use almandine_catalog::params::{Param, Params, Successor, Support, TABLE};
use almandine_health::Relation;

use self::Outcome::{Harmless, Named, NoStart, Refused};
use super::pair::PARAMETERS;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    /// `status` prints this text, and the planned step refuses.
    Named(&'static str),
    /// `status` prints the parameter with both values, and the planned step refuses.
    Compared,
    /// After a restart the node is cut off or never promoted. `status` at the primary prints this text, and the planned
    /// step refuses.
    Refused(&'static str),
    /// The node does not start with its directory, so it is no successor.
    NoStart,
    /// No node accepts the value.
    Invalid,
    /// The deployment is healthy, and the application notices nothing.
    Harmless,
}

pub(super) struct Case {
    pub(super) name: &'static str,
    /// Parameters and their values. `{other}` stands for a directory with a password and another authority's certificates,
    /// and `{port}` for a free port.
    pub(super) settings: Vec<(&'static str, String)>,
    pub(super) outcome: Outcome,
}

/// The fixture gives each node a separate value.
const ALWAYS_DIFFERENT: [&str; 4] = ["port", "dir", "cluster-port", "cluster-seeds"];
/// A daemon would outlive the test, and this fixture has no syslog that could take audit records.
const UNTESTED: [&str; 2] = ["daemonize", "audit-syslog"];

const USERS: Outcome = Named("other passwords or ACL rules");
const SECRET_HASH: &str = "2bb80d537b1da3e38bd30361aa855686bde0eacd7162fef6a25fe97bf527a25b";

/// The parameters whose effect depends on more than their rule: the settings, and the outcomes for a replica and for a standby.
const REHEARSED: &[(&str, Outcome, Outcome)] = &[
    (
        "maxmemory=2mb",
        Named("smaller maxmemory"),
        Named("smaller maxmemory"),
    ),
    ("tier-dir=;tier-size=0", Named("lacks the tier"), Harmless),
    ("maxclients=22", Named("maxclients"), Named("maxclients")),
    (
        "min-insync=3;ack-mode=durable",
        Named("2 replica(s)"),
        Named("2 replica(s)"),
    ),
    (
        "min-replicas-to-write=1",
        Named("1 replica(s)"),
        Named("1 replica(s)"),
    ),
    (
        "endpoint-port=0",
        Named("no endpoint-port"),
        Named("no endpoint-port"),
    ),
    ("requirepass=other", USERS, USERS),
    ("requirepass-sha256={hash}", USERS, USERS),
    ("requirepass-file={other}/password", USERS, USERS),
    (
        "replica-priority=0",
        Refused("0 replicas that can take over"),
        Harmless,
    ),
    (
        "cluster-replica-no-failover=yes",
        Refused("0 replicas that can take over"),
        Harmless,
    ),
    (
        "cluster-secret=other",
        Refused("gets no heartbeats"),
        Harmless,
    ),
    (
        "cluster-secret-file={other}/password",
        Refused("gets no heartbeats"),
        Harmless,
    ),
    (
        "cluster-announce-port={port};cluster-announce-tls-port={port}",
        Refused("cannot be queried"),
        Refused("the standby is unreachable"),
    ),
    (
        "cluster-announce-bus-port={port}",
        Named("bus port"),
        Harmless,
    ),
    ("save=", Harmless, Harmless),
    (
        "tls-port=0",
        Named("has tls-port '0'"),
        Refused("the standby is unreachable"),
    ),
    ("sentinel-port={port}", Harmless, Harmless),
    (
        "tls-cluster=yes;endpoint-tls-port={port}",
        Refused("check tls-cluster"),
        Harmless,
    ),
    ("aclfile={other}/password", NoStart, NoStart),
    ("acl-token-only=yes", NoStart, NoStart),
    (
        "token-issuer=a;token-audience=a;token-keys-file={other}/password",
        NoStart,
        NoStart,
    ),
    (
        "token-discovery-url=https://127.0.0.1:{port}",
        NoStart,
        NoStart,
    ),
    (
        "audit-users=default;audit-categories=write;audit-log=audit.jsonl",
        Harmless,
        Harmless,
    ),
    ("standby-user=other", Harmless, Named("WRONGPASS")),
    ("standby-password=other", Harmless, Named("WRONGPASS")),
    (
        "standby-password-file={other}/password",
        Harmless,
        Named("WRONGPASS"),
    ),
    (
        "standby-tls-ca-cert-file={other}/ca.crt",
        Harmless,
        Named("certificate"),
    ),
    (
        "tls-cert-file={other}/server.crt;tls-key-file={other}/server.key",
        Named("certificate"),
        Named("certificate"),
    ),
    (
        "tls-ca-cert-file={other}/ca.crt",
        Refused("cannot open a replication link"),
        Harmless,
    ),
    (
        "tls-expected-peer-name=other",
        Refused("cannot open a replication link"),
        Harmless,
    ),
];

/// The values that [`generate`] would choose badly: they need another setting, or would make a busy host fail over.
const CHOSEN: &[&str] = &[
    "bind=127.0.0.1",
    "bind-source-addr=127.0.0.1",
    "rdma-bind=127.0.0.1",
    "unixsocket=",
    "http-port={port}",
    "replica-announce-ip=127.0.0.1",
    "standby-tls-cert-file={other}/server.crt",
    "standby-tls-key-file={other}/server.key",
    "tls-client-cert-file={other}/server.crt",
    "tls-client-key-file={other}/server.key",
    "tls-alt-cert-file={other}/server.crt",
    "tls-alt-key-file={other}/server.key",
    "tls-ca-cert-dir={other}/",
    "http-bind=127.0.0.2",
    "client-output-buffer-limit=normal 1mb 0 0",
    "maxmemory-clients=4mb",
    "appendonly=no",
    "appendfsync=no",
    "ack-mode=async",
    "maxmemory-policy=noeviction",
    "database-maxmemory=1 1gb",
    "database-maxmemory-policy=1 allkeys-lru",
    "notify-keyspace-events=",
    "redis-version=7.0.0",
    "valkey-version=9.0.0",
    "value-compression=yes",
    "proc-title-template={title}",
    "oom-score-adj-values=1 2 3",
    "latency-tracking-info-percentiles=90",
    "ts-duplicate-policy=last",
    "ts-compaction-policy=avg:1M:7d",
    "shutdown-on-sigterm=nosave",
    "shutdown-on-sigint=nosave",
    "supervised=auto",
    "io-uring=no",
    "loglevel=verbose",
    "logfile=other.log",
    "hz=100",
    "token-required-claims=a=b",
    "http-metrics-password-file={other}/password",
    "requirepass-accepted-file={other}/password",
    "masterauth-file={other}/password",
    "cluster-secret-accepted-file={other}/password",
    "repl-timeout=50",
    "repl-ping-replica-period=1",
    "cluster-node-timeout=20000",
    "cluster-manual-failover-timeout=4000",
    "cluster-stall-timeout=0",
    "cluster-dead-member-timeout=0",
    "cluster-home-region=other-region",
    "isr-timeout=30000",
    "endpoint-timeout=50000",
    "ack-timeout=24000",
    "cluster-announce-ip=127.0.0.1",
    "cluster-announce-hostname=localhost",
    "cluster-announce-client-ipv4=127.0.0.1",
    "cluster-announce-client-ipv6=::1",
    "tls-auth-clients=optional",
    "tls-protocols=TLSv1.3",
    "tls-ciphers=ECDHE-ECDSA-AES128-GCM-SHA256",
    "tls-ciphersuites=TLS_AES_256_GCM_SHA384",
    "tls-groups=X25519",
];

/// A member does not start with these.
const FOREIGN_MODES: [&str; 4] = [
    "cluster-enabled=yes",
    "replicaof=127.0.0.1 1",
    "replication-group=other",
    "witness=yes",
];

fn parse(line: &'static str) -> Vec<(&'static str, String)> {
    let settings = line
        .split(';')
        .map(|it| it.split_once('=').expect("a name and a value"));
    Vec::from_iter(settings.map(|(name, value)| (name, value.replace("{hash}", SECRET_HASH))))
}

fn sets(line: &'static str, param: &Param) -> bool {
    // `ack-mode` is also set so that `min-insync` applies.
    param.name != "ack-mode" && parse(line).iter().any(|(name, _)| *name == param.name)
}

/// Returns the first value that `param` accepts and that differs from the primary's. A number is as low as possible.
fn generate(param: &Param) -> String {
    let mut common = Params::default();
    for pair in Vec::from_iter(PARAMETERS.split(' ')).chunks(2) {
        let set = common.set(pair[0].trim_start_matches('-'), &[pair[1].as_bytes()]);
        set.expect("a valid parameter");
    }
    let (synopsis, text) = (param.synopsis(), format!("other-{}", param.name));
    let keywords = synopsis.split('|').filter(|_| synopsis.contains('|'));
    let numbers = ["1", "2", "48", "100", "256", "1000", "65536", "1mb", "0.1"];
    let mut candidates = keywords.chain([text.as_str()]).chain(numbers);
    let is_other = |value: &&str| {
        let mut params = common.clone();
        let is_refused = matches!(param.support, Support::Refused(_));
        param.set(&mut params, &[value.as_bytes()]).is_ok() != is_refused
            && param.source(&params) != param.source(&common)
    };
    let value = candidates.find(is_other);
    value
        .unwrap_or_else(|| panic!("choose another value for {}", param.name))
        .to_owned()
}

/// Returns a case for every parameter. One that is not listed here follows its rule in the parameter table.
pub(super) fn cases(relation: Relation) -> Vec<Case> {
    let tested = TABLE
        .iter()
        .filter(|it| !ALWAYS_DIFFERENT.contains(&it.name) && !UNTESTED.contains(&it.name));
    let case = |param: &'static Param| {
        let listed = REHEARSED.iter().find(|(line, ..)| sets(line, param));
        let (settings, outcome) = match (listed, relation) {
            (Some(&(line, outcome, _)), Relation::Replica)
            | (Some(&(line, _, outcome)), Relation::Standby) => (parse(line), outcome),
            (None, _) => unlisted(param, relation),
        };
        Case {
            name: param.name,
            settings,
            outcome,
        }
    };
    tested.map(case).collect()
}

fn unlisted(param: &'static Param, relation: Relation) -> (Vec<(&'static str, String)>, Outcome) {
    if let Some(line) = FOREIGN_MODES.iter().find(|it| sets(it, param)) {
        return (parse(line), NoStart);
    }
    let chosen = CHOSEN.iter().find(|it| parse(it)[0].0 == param.name);
    let settings = chosen.map_or_else(|| vec![(param.name, generate(param))], |it| parse(it));
    let outcome = match (param.support, param.successor) {
        (Support::Refused(_), _) => Outcome::Invalid,
        // The replica's primary is not durable, and the standby's is.
        _ if param.name == "ack-mode" && relation == Relation::Replica => {
            return (parse("ack-mode=durable"), Harmless);
        }
        (_, Successor::Free | Successor::Rehearsed) => Harmless,
        // This primary accepts no tokens. `operator::verdict` has one that does.
        _ if param.name.starts_with("token-") => Harmless,
        // This primary reports no such version, so its clients do not depend on one.
        _ if param.name == "valkey-version" => Harmless,
        _ => Outcome::Compared,
    };
    (settings, outcome)
}
