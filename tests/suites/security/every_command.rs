//! Runs every command in the table, allowed and denied, directly and through the endpoint.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use almandine_catalog::{Acl, Description, Flags, OwnedRequest, keys};
use almandine_engine::commands::table;
use almandine_tests::resp::{Client, Value};
use serde_json::{Value as Json, json};

use super::{AUDIT, TIMEOUT, assert_absent, records, wait_for_record};
use crate::endpoint::deployment::{Deployment, durable};

const PASSWORD: &str = "password-of-the-test";
const VALUE: &str = "value-of-the-test";
/// Fewer than the logins and denials of one user that a minute records individually.
const COMMANDS_PER_USER: usize = 90;

/// The commands outside `@admin` that are recorded for every user, and those inside it that have another event.
const EVENTS: [(&str, &str); 3] = [
    (
        "flush",
        "flushall flushdb swapdb cluster|flushslot trimslots",
    ),
    ("copy", "sync psync migrate backup|start"),
    (
        "admin",
        "function|delete function|flush function|kill function|load function|restore ft.dropindex script|flush script|kill",
    ),
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Denied,
    Allowed,
    /// Allowed, and in `audit-users`.
    Watched,
}

impl Kind {
    const ALL: [Kind; 3] = [Kind::Denied, Kind::Allowed, Kind::Watched];

    fn user(self, command: usize) -> String {
        format!("{self:?}-{}", command / COMMANDS_PER_USER)
    }
}

/// Returns the events of which a command of every user must have one.
fn default_events(command: &Description) -> Option<Vec<&'static str>> {
    let is_listed = |(_, names): &&(_, &str)| names.split(' ').any(|it| it == command.name);
    let is_admin = command.categories().contains(Acl::ADMIN) && !command.name.ends_with("|help");
    match EVENTS.iter().find(is_listed) {
        Some((event, _)) => Some(vec![event]),
        None => is_admin.then(|| vec!["admin", "inspection"]),
    }
}

/// Returns a request with the fewest arguments, and its keys. An optional argument makes SHUTDOWN and its like fail.
fn request(command: &Description) -> (Vec<String>, Vec<&'static str>) {
    let is_admin = default_events(command).is_some();
    let count = command.arity.unsigned_abs() as usize + usize::from(is_admin && command.arity < 0);
    let is_recorded = is_admin || command.name == "client|setname";
    let mut words = Vec::from_iter(command.name.split('|').map(str::to_owned));
    words.resize(
        count.max(words.len()),
        if is_recorded { "name" } else { VALUE }.to_owned(),
    );
    let (request, mut found) = (
        OwnedRequest::new(words.iter().map(String::as_bytes)),
        Vec::new(),
    );
    let _ = keys::for_each(command, request.args(), |key| {
        words[key.at] = "key".to_owned();
        found.push("key");
    });
    (words, found)
}

/// One connection, with what its records must say.
struct Case {
    command: &'static Description,
    kind: Kind,
    user: String,
    client: String,
    via: &'static str,
    keys: Vec<&'static str>,
    has_failed: bool,
}

fn run(
    address: SocketAddr,
    via: &'static str,
    kind: Kind,
    (number, command): (usize, &'static Description),
) -> Case {
    let mut client = Client::connect(address).expect("a connection");
    client.timeout(TIMEOUT);
    let (user, (words, keys)) = (kind.user(number), request(command));
    assert_eq!(
        client.call(&["AUTH", &user, PASSWORD]).ok(),
        Some(Value::ok())
    );
    client.send(&words).expect("an open connection");
    // The reply to SYNC is a snapshot.
    let is_snapshot = command.name == "sync" && kind != Kind::Denied && via == "data";
    let has_failed = match is_snapshot {
        true => !almandine_tests::process::wait_until(TIMEOUT, || client.is_readable()),
        false => client.receive().expect(command.name).is_error(),
    };
    let client = client.local_address().expect("an address").to_string();
    Case {
        command,
        kind,
        user,
        client,
        via,
        keys,
        has_failed,
    }
}

impl Case {
    /// Returns what is wrong with the records of this connection.
    fn check(&self, found: &[Json]) -> Option<String> {
        let needs_login = !self.command.flags.contains(Flags::NO_AUTH);
        let is_denied = self.kind == Kind::Denied && needs_login;
        let events = match default_events(self.command) {
            _ if is_denied => Some(vec!["denial"]),
            None if self.kind == Kind::Watched && needs_login => Some(vec!["data"]),
            events => events,
        };
        let result = match self.has_failed {
            _ if is_denied => "denied",
            true => "error",
            false => "ok",
        };
        let is_login = |it: &Json| it["event"] == "login" && it["result"] == "ok";
        let is_expected = |it: &Json, result: &str| {
            let keys = it.get("keys").cloned().unwrap_or(json!([]));
            events.iter().flatten().any(|event| it["event"] == *event)
                && it["command"] == self.command.name
                && it["result"] == result
                && (is_denied || keys == json!(self.keys))
        };
        let is_right = match found {
            [login] => is_login(login) && events.is_none(),
            [login, only] => is_login(login) && is_expected(only, result),
            [login, first, last] => {
                is_login(login) && is_expected(first, "waiting") && is_expected(last, result)
            }
            _ => false,
        };
        let (name, kind, via) = (self.command.name, self.kind, self.via);
        (!is_right).then(|| {
            format!(
                "{name}, {kind:?}, {via}: expected {events:?} {result}, found {}",
                json!(found)
            )
        })
    }
}

#[test]
fn every_command_has_exactly_its_records_and_no_secret_or_value() {
    let index = table::index();
    let commands = index.ids().map(|id| &index[id]);
    let commands = Vec::from_iter(commands.filter(|it| it.has_handler()).enumerate());
    let users = |kind: Kind| {
        (0..commands.len())
            .step_by(COMMANDS_PER_USER)
            .map(move |it| kind.user(it))
    };
    let watched = Vec::from_iter(users(Kind::Watched)).join(" ");
    let group = Deployment::group(durable(&[AUDIT[0], AUDIT[1], "--audit-users", &watched]));
    let (primary, mut admin) = (group.primary(0), group.connect());
    let mut cases = Vec::new();
    for kind in Kind::ALL {
        let rule = if kind == Kind::Denied {
            "-@all"
        } else {
            "+@all"
        };
        for user in users(kind) {
            admin.check(
                &format!("ACL SETUSER {user} on >{PASSWORD} ~* &* {rule}"),
                "OK",
            );
        }
        for (address, via) in [
            (group.nodes.node(primary).address(), "data"),
            (group.nodes.endpoint(group.witness), "endpoint"),
        ] {
            cases.extend(commands.iter().map(|it| run(address, via, kind, *it)));
        }
    }
    admin.check("ACL DELUSER last", "0");
    let dir = group.nodes.node(primary).dir();
    wait_for_record(dir, &json!({"command": "acl|deluser", "args": ["last"]}));

    let mut by_client = BTreeMap::<_, Vec<_>>::new();
    for record in records(dir) {
        assert!(
            record["time"].is_string() && record["node"].is_string(),
            "{record}"
        );
        let key =
            ["user", "client", "via"].map(|it| record[it].as_str().unwrap_or_default().to_owned());
        by_client.entry(key).or_default().push(record);
    }
    let faults = Vec::from_iter(cases.iter().filter_map(|case| {
        let key = [case.user.clone(), case.client.clone(), case.via.to_owned()];
        case.check(&by_client.remove(&key).unwrap_or_default())
    }));
    assert!(faults.is_empty(), "{}", faults.join("\n"));
    let others = by_client.keys().filter(|[user, ..]| user.contains('-'));
    assert_eq!(Vec::from_iter(others), [] as [&[String; 3]; 0]);
    assert!(cases.len() > 3000, "{}", cases.len());
    assert_absent(dir, &[PASSWORD, VALUE]);
}
