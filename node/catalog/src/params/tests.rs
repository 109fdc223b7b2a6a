//! Tests of the parameter table.

use super::*;

fn set(name: &str, value: &str) -> Result<String, String> {
    let mut params = Params::default();
    params
        .set(name, &[value.as_bytes()])
        .map_err(|error| error.to_string())?;
    Ok(String::from_utf8(params.get(name).unwrap()).unwrap())
}

#[test]
fn defaults_are_in_canonical_form() {
    let params = Params::from_table();
    for param in TABLE {
        let text = String::from_utf8(param.source(&params)).unwrap();
        assert_eq!(text, param.default, "{}", param.name);
    }
}

#[test]
fn set_accepts_get_output() {
    let defaults = Params::default();
    for param in TABLE {
        let mut params = defaults.clone();
        let text = param.get(&params);
        assert_eq!(param.set(&mut params, &[&text]), Ok(()), "{}", param.name);
        assert_eq!(param.get(&params), text, "{}", param.name);
        // CONFIG GET prints `cluster-node-timeout auto` as a number, so setting that output makes the timeout fixed.
        assert_eq!(
            params == defaults,
            param.name != "cluster-node-timeout",
            "{}",
            param.name
        );
    }
}

#[test]
fn no_name_is_used_twice() {
    let mut names: Vec<&str> = TABLE
        .iter()
        .flat_map(|param| param.names().chain(param.flags.iter().copied()))
        .collect();
    let count = names.len();
    names.sort_unstable();
    names.dedup();
    assert_eq!(names.len(), count);
}

#[test]
fn sizes_have_units_and_numbers_have_ranges() {
    assert_eq!(set("maxmemory", "1kb"), Ok("1024".into()));
    assert_eq!(set("maxmemory", "2K"), Ok("2000".into()));
    assert_eq!(set("maxmemory", "3GB"), Ok("3221225472".into()));
    assert_eq!(set("maxmemory", ""), Ok("0".into()));
    for bad in ["-1", "1.5gb", "1t", " 10", "1 0", "0x10", "1xb"] {
        let error = Err("argument must be a memory value".into());
        assert_eq!(set("maxmemory", bad), error, "{bad}");
    }
    for huge in ["18446744073709551616", "18446744073709551615k"] {
        let error = Err("argument must be greater or equal to 0".into());
        assert_eq!(set("maxmemory", huge), error, "{huge}");
    }
    for (name, value, error) in [
        ("hz", "foo", "argument couldn't be parsed into an integer"),
        ("hz", "+15", "argument couldn't be parsed into an integer"),
        (
            "hz",
            "-1",
            "argument must be between 0 and 2147483647 inclusive",
        ),
        ("maxclients", "-1", "argument must be greater or equal to 0"),
        (
            "maxclients",
            "0",
            "argument must be between 1 and 4294967295 inclusive",
        ),
        (
            "proto-max-bulk-len",
            "1",
            "argument must be between 1048576 and 9223372036854775807 inclusive",
        ),
        (
            "repl-backlog-size",
            "9223372036854775808",
            "argument must be between 1 and 9223372036854775807 inclusive",
        ),
        (
            "unixsocketperm",
            "8",
            "argument couldn't be parsed as an octal number",
        ),
        (
            "unixsocketperm",
            "1000",
            "argument must be between 0 and 777 inclusive",
        ),
        (
            "maxmemory-clients",
            "101%",
            "percentage argument must be less or equal to 100",
        ),
        (
            "maxmemory-clients",
            "-5%",
            "argument must be a memory or percent value",
        ),
        (
            "appendfsync",
            "",
            "argument(s) must be one of the following: everysec, always, no",
        ),
        ("appendonly", "true", "argument must be 'yes' or 'no'"),
    ] {
        assert_eq!(set(name, value), Err(error.into()), "{name} {value}");
    }
    assert_eq!(set("hz", "1000"), Ok("500".into()));
    assert_eq!(set("hz", "0"), Ok("1".into()));
    assert_eq!(set("maxmemory-clients", "5%"), Ok("5%".into()));
    assert_eq!(set("unixsocketperm", "0700"), Ok("700".into()));
}

#[test]
fn compound_values_print_like_redis() {
    for (name, value, expect) in [
        ("save", "60 1 300 10", "60 1 300 10"),
        ("save", "", ""),
        ("notify-keyspace-events", "AKEz", "AKE"),
        ("notify-keyspace-events", "gKEnm", "gnKEm"),
        ("notify-keyspace-events", "KEg$lszhxetdapmn", "AnKEm"),
        // Redis prints `A` for these letters. Here `A` also needs `p`, the class of Valkey's path hash data type.
        ("notify-keyspace-events", "KEg$lszhxetdac", "g$lshzxetdacKE"),
        (
            "latency-tracking-info-percentiles",
            "1 50.50 99.9999",
            "1 50.5 99.9999",
        ),
        (
            "shutdown-on-sigterm",
            "force now nosave",
            "nosave now force",
        ),
        ("shutdown-on-sigint", "now default", "now"),
        ("oom-score-adj-values", "-2000 0 2000", "-2000 0 2000"),
        ("maxmemory-policy", "allkeys-LRU", "allkeys-lru"),
        (
            "client-output-buffer-limit",
            "replica 1mb 2kb 3",
            "normal 0 0 0 slave 1048576 2048 3 pubsub 33554432 8388608 60",
        ),
    ] {
        assert_eq!(set(name, value), Ok(expect.into()), "{name} {value}");
    }
}

#[test]
fn compound_value_errors_match_redis() {
    for (name, value, error) in [
        ("save", "1", "Invalid save parameters"),
        ("save", " 60   1 ", "Invalid save parameters"),
        ("save", "0 1", "Invalid save parameters"),
        (
            "client-output-buffer-limit",
            "normal 1 2",
            "Wrong number of arguments in buffer limit configuration.",
        ),
        (
            "client-output-buffer-limit",
            "master 1 2 3",
            "Invalid client class specified in buffer limit configuration.",
        ),
        (
            "client-output-buffer-limit",
            "normal -1 2 3",
            "Error in hard, soft or soft_seconds setting in buffer limit configuration.",
        ),
        (
            "notify-keyspace-events",
            "q",
            "Invalid event class character. Use 'Ag$lshzxeKEtmdnocaSTIV'.",
        ),
        (
            "latency-tracking-info-percentiles",
            "1 2 101",
            "latency-tracking-info-percentiles parameters should sit between [0.0,100.0]",
        ),
        (
            "latency-tracking-info-percentiles",
            "nan",
            "Invalid latency-tracking-info-percentiles parameters",
        ),
        (
            "shutdown-on-sigterm",
            "save nosave",
            "shutdown options SAVE and NOSAVE can't be used simultaneously",
        ),
        ("oom-score-adj-values", "1 2", "wrong number of arguments"),
        (
            "oom-score-adj-values",
            "1 a 3",
            "Invalid oom-score-adj-values, elements must be between -2000 and 2000.",
        ),
        (
            "proc-title-template",
            "{foo}",
            "template format is invalid or contains unknown variables",
        ),
        ("dir", "/nonexistent", "No such file or directory"),
        (
            "dbfilename",
            "a/b",
            "dbfilename can't be a path, just a filename",
        ),
        (
            "cluster-announce-hostname",
            "a_b",
            "Hostnames may only contain alphanumeric characters, hyphens or dots",
        ),
    ] {
        assert_eq!(set(name, value), Err(error.into()), "{name} {value}");
    }
}

#[test]
fn rejects_unsupported_and_reports_inert_parameters() {
    assert!(set("preload-file", "a.rdb").is_err());
    assert_eq!(set("preload-file", ""), Ok(String::new()));
    let mut params = Params::default();
    params.set("ack-mode", &[b"durable"]).unwrap();
    assert!(params.resolve().is_ok());
    let mut params = Params::default();
    assert_eq!(params.without_effect().count(), 0);
    params.set("active-defrag-cycle-min", &[b"5"]).unwrap();
    let named: Vec<_> = params.without_effect().map(|(name, _)| name).collect();
    assert_eq!(named, ["active-defrag-cycle-min"]);
}

#[test]
fn shard_limit_follows_threads_unless_it_is_set() {
    let limit = |command_threads| {
        Params {
            threads: 3,
            command_threads,
            ..Params::default()
        }
        .shard_limit()
    };
    assert_eq!([0, 1, 4, 128].map(limit), [3, 1, 4, 64]);
}
