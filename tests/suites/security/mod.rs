//! The audit log, token login, HTTPS, and what a stranger can read.
//!
//! The suite runs every command, allowed and denied, and compares the audit log with the expected records. Its tokens
//! come from a test issuer and from a real kube-apiserver, and redis-py and go-redis renew theirs through failovers.
//! Chromium and the program in `PROMETHEUS` use the HTTPS port.

mod audit;
mod every_command;
mod https;
mod issuer;
mod leaks;
mod members;
mod outputs;
mod private_files;
mod process_list;
mod shared_users;
mod token_clients;
mod token_issuers;
mod tokens;
mod users;

use std::fs;
use std::path::Path;
use std::time::Duration;

use almandine_tests::process::wait_for;
use serde_json::Value as Json;

/// Generous, because tests share the host.
const TIMEOUT: Duration = Duration::from_secs(60);
const AUDIT_FILE: &str = "audit.jsonl";
const AUDIT: [&str; 2] = ["--audit-log", AUDIT_FILE];

/// Returns the complete lines of the audit log in `dir`.
#[track_caller]
fn records(dir: &Path) -> Vec<Json> {
    let text = fs::read_to_string(dir.join(AUDIT_FILE)).unwrap_or_default();
    let lines = text.split_inclusive('\n').filter(|it| it.ends_with('\n'));
    Vec::from_iter(lines.map(|line| serde_json::from_str(line).expect(line)))
}

fn has_fields(record: &Json, fields: &Json) -> bool {
    let mut fields = fields.as_object().into_iter().flatten();
    fields.all(|(name, value)| record[name] == *value)
}

/// Returns the first record with these fields, once there is one.
#[track_caller]
fn wait_for_record(dir: &Path, fields: &Json) -> Json {
    let find = || records(dir).into_iter().find(|it| has_fields(it, fields));
    let found = wait_for(TIMEOUT, find);
    found.unwrap_or_else(|| panic!("no {fields} in {:#}", Json::from(records(dir))))
}

#[track_caller]
fn assert_absent(dir: &Path, secrets: &[&str]) {
    let text = fs::read_to_string(dir.join(AUDIT_FILE)).expect("an audit log");
    for secret in secrets {
        assert_eq!(text.lines().find(|line| line.contains(secret)), None);
    }
}
