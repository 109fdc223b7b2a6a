//! Translates a `sentinel.conf` into the command line of a replication group.
//!
//! The command is printed and not run: it replaces the monitored servers, whose data must move first.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::path::Path;

use almandine_catalog::params::conf::{self, Directive};

const INTRODUCTION: &str = "\
This file configures Redis Sentinel. Almandine needs no separate Sentinel: the nodes of a replication
group perform failovers and serve Sentinel clients. Run this in place of each monitored server:";
const INSTRUCTIONS: &str = "\
List every node in --cluster-seeds, and give all of them the same values for the variables. Ports and
announced addresses are those of each node; nodes on one host need different ports. Add the servers'
other settings, except replicaof. With only two data nodes, start a third node with --witness.
To move the data, see \"Migrate from Redis or Valkey\" in the manual.";

/// Directives whose values are copied, and their flags.
const COPIED: [(&str, &str); 8] = [
    ("sentinel announce-ip", "cluster-announce-ip"),
    ("sentinel announce-port", "sentinel-announce-port"),
    ("bind", "bind"),
    ("tls-cert-file", "tls-cert-file"),
    ("tls-key-file", "tls-key-file"),
    ("tls-ca-cert-file", "tls-ca-cert-file"),
    ("tls-ca-cert-dir", "tls-ca-cert-dir"),
    ("tls-auth-clients", "tls-auth-clients"),
];
/// State that Sentinel saves in its file.
const STATE: [&str; 5] = [
    "sentinel myid",
    "sentinel config-epoch",
    "sentinel leader-epoch",
    "sentinel current-epoch",
    "sentinel known-sentinel",
];

/// Returns the message for the operator if `path` is a file that monitors a primary.
pub(crate) fn advice(path: &Path) -> Option<String> {
    // A pipe cannot be read a second time.
    let directives = path.is_file().then(|| conf::read_file(path))?.ok()?;
    let file = SentinelFile(directives.iter().map(Line::new).collect());
    let commands = Vec::from_iter(
        file.all("sentinel monitor")
            .filter_map(|words| match words {
                [group, host, port, _quorum] => Some(file.command(group, host, port)),
                _ => None,
            }),
    );
    if commands.is_empty() {
        return None;
    }
    let mut text = format!(
        "{INTRODUCTION}\n\n{}\n\n{INSTRUCTIONS}",
        commands.join("\n\n")
    );
    let unused = file.0.iter().filter(|line| !line.is_used.get());
    let names = BTreeSet::from_iter(unused.map(|line| line.name.as_str()));
    if !names.is_empty() {
        text += &format!("\n\nNot translated: {}", Vec::from_iter(names).join(", "));
    }
    Some(text)
}

struct Line {
    /// In lowercase, and including the word that follows `sentinel`.
    name: String,
    words: Vec<String>,
    is_used: Cell<bool>,
}

impl Line {
    fn new(directive: &Directive) -> Self {
        let text = |word: &Vec<u8>| String::from_utf8_lossy(word).into_owned();
        let mut words = directive.words.iter().map(text);
        let mut name = text(&directive.name).to_lowercase();
        if name == "sentinel" {
            name = format!("{name} {}", words.next().unwrap_or_default().to_lowercase());
        }
        // A mistyped line such as `requirepass=secret` must not reveal its value.
        let end = name.find(|it: char| !it.is_ascii_alphanumeric() && !" -".contains(it));
        name.truncate(end.unwrap_or(name.len()));
        Line {
            is_used: Cell::new(STATE.contains(&name.as_str())),
            name,
            words: words.collect(),
        }
    }
}

struct SentinelFile(Vec<Line>);

impl SentinelFile {
    /// Returns the arguments of the directives called `name`, which then count as translated.
    fn all(&self, name: &'static str) -> impl Iterator<Item = &[String]> {
        let lines = self.0.iter().filter(move |line| line.name == name);
        lines.map(|line| {
            line.is_used.set(true);
            line.words.as_slice()
        })
    }

    fn value(&self, name: &'static str) -> Option<&str> {
        Some(self.all(name).last()?.first()?.as_str()).filter(|it| !it.is_empty())
    }

    fn is_yes(&self, name: &'static str) -> bool {
        self.value(name)
            .is_some_and(|it| it.eq_ignore_ascii_case("yes"))
    }

    fn group_value(&self, name: &'static str, group: &str) -> Option<&String> {
        let lines = self
            .all(name)
            .filter(|words| words.first().is_some_and(|it| it == group));
        lines.last()?.get(1)
    }

    fn command(&self, group: &str, host: &str, port: &str) -> String {
        let mut seeds = vec![address(host, port)];
        for words in self
            .all("sentinel known-replica")
            .chain(self.all("sentinel known-slave"))
        {
            if let [name, host, port] = words
                && name == group
            {
                seeds.push(address(host, port));
            }
        }
        let mut flags = vec![
            flag("replication-group", &[group]),
            flag("cluster-seeds", &seeds),
        ];
        flags.extend(self.port_flags(port));
        flags.extend(self.credential_flags(group));
        if let Some(timeout) = self.group_value("sentinel down-after-milliseconds", group) {
            flags.push(flag("cluster-node-timeout", &[timeout]));
        }
        if self.is_yes("sentinel announce-hostnames") {
            flags.push(flag("cluster-preferred-endpoint-type", &["hostname"]));
        }
        for (directive, name) in COPIED {
            flags.extend(self.all(directive).last().map(|words| flag(name, words)));
        }
        format!("  almandine {}", flags.join(" \\\n    "))
    }

    fn port_flags(&self, data_port: &str) -> Vec<String> {
        let plain = self.value("port").unwrap_or("26379");
        let tls = self.value("tls-port").filter(|port| *port != "0");
        let mut flags = vec![flag("sentinel-port", &[tls.unwrap_or(plain)])];
        // Sentinel reaches the monitored servers over TLS only with `tls-replication`.
        if self.is_yes("tls-replication") {
            flags.push(flag("tls-port", &[data_port]));
            flags.push("--port 0 --tls-replication yes --tls-cluster yes".to_owned());
        } else {
            flags.push(flag("port", &[data_port]));
            flags.extend(tls.map(|_| variable_flag("tls-port", "TLS_PORT")));
        }
        if tls.is_some() && plain == "0" {
            flags.push(flag("sentinel-tls-only", &["yes"]));
        }
        flags
    }

    /// Refers to passwords by shell variables, because the message may reach a log.
    fn credential_flags(&self, group: &str) -> Vec<String> {
        let mut flags = vec![variable_flag("cluster-secret", "CLUSTER_SECRET")];
        if self.group_value("sentinel auth-pass", group).is_some() {
            flags.push(match self.group_value("sentinel auth-user", group) {
                Some(user) if user != "default" => {
                    variable_flag("aclfile", "ACL_FILE") + " " + &flag("masteruser", &[user])
                }
                _ => variable_flag("requirepass", "PASSWORD"),
            });
            flags.push(variable_flag("masterauth", "PASSWORD"));
        }
        if self
            .value("requirepass")
            .or(self.value("sentinel sentinel-pass"))
            .is_some()
        {
            flags.push(variable_flag("sentinel-password", "SENTINEL_PASSWORD"));
        }
        flags
    }
}

fn address(host: &str, port: &str) -> String {
    match host.contains(':') {
        true => format!("[{host}]:{port}"),
        false => format!("{host}:{port}"),
    }
}

/// The shell stops if the variable is empty, which would otherwise disable authentication.
fn variable_flag(name: &str, variable: &str) -> String {
    format!("--{name} \"${{{variable}:?}}\"")
}

/// Formats a flag with its values quoted for a POSIX shell.
fn flag(name: &str, values: &[impl AsRef<str>]) -> String {
    let is_plain = |it: char| it.is_ascii_alphanumeric() || "-_.:/".contains(it);
    let mut text = format!("--{name}");
    for value in values.iter().map(AsRef::as_ref) {
        text += &match !value.is_empty() && value.chars().all(is_plain) {
            true => format!(" {value}"),
            false => format!(" '{}'", value.replace('\'', r"'\''")),
        };
    }
    text
}
