//! Command metadata from COMMAND and COMMAND DOCS, as one JSON line per command and subcommand.
//!
//! `data/commands.jsonl` records Redis and Valkey, with one line where they agree and one each otherwise.
//! `data/announced.jsonl` is taken from the manuals of versions that have not been queried yet.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use serde_json::{Value as Json, json};

use crate::resp::{Client, Value};

/// A command's or subcommand's metadata, as reported by one or more servers.
#[derive(Debug, Clone, PartialEq)]
pub struct CommandInfo {
    /// As COMMAND writes it, in lower case: `config|get`.
    pub name: String,
    /// The servers that report this metadata.
    pub servers: Vec<String>,
    /// The heading under which the documentation lists it.
    pub group: String,
    /// The version that introduced the command.
    pub since: String,
    /// Argument count including the name. A negative value is a minimum.
    pub arity: i64,
    /// In alphabetic order.
    pub flags: Vec<String>,
    /// First key, last key, step.
    pub keys: Vec<i64>,
    /// Categories in alphabetic order.
    pub acl: Vec<String>,
    /// Key specs without their notes, with sorted flags.
    pub key_specs: Json,
}

impl CommandInfo {
    /// Returns the top-level command name.
    pub fn command(&self) -> &str {
        self.name.split('|').next().unwrap_or_default()
    }

    /// Returns whether the metadata is identical.
    pub fn agrees(&self, other: &CommandInfo) -> bool {
        self.differences(other).is_empty()
    }

    /// Describes each field that differs.
    pub fn differences(&self, other: &CommandInfo) -> Vec<String> {
        let pairs = [
            ("group", json!(self.group), json!(other.group)),
            ("since", json!(self.since), json!(other.since)),
            ("arity", json!(self.arity), json!(other.arity)),
            ("flags", json!(self.flags), json!(other.flags)),
            ("keys", json!(self.keys), json!(other.keys)),
            ("acl", json!(self.acl), json!(other.acl)),
            ("key_specs", self.key_specs.clone(), other.key_specs.clone()),
        ];
        let differ = pairs.into_iter().filter(|(_, ours, theirs)| ours != theirs);
        differ
            .map(|(field, ours, theirs)| format!("{field}: {ours} instead of {theirs}"))
            .collect()
    }

    fn to_json(&self) -> Json {
        json!({
            "name": self.name, "in": self.servers, "group": self.group, "since": self.since, "arity": self.arity,
            "flags": self.flags, "keys": self.keys, "acl": self.acl, "key_specs": self.key_specs,
        })
    }

    fn from_json(json: &Json) -> Option<CommandInfo> {
        let text = |name: &str| Some(json.get(name)?.as_str()?.to_owned());
        let list = |name: &str| -> Option<Vec<String>> {
            let elements = json.get(name)?.as_array()?.iter();
            elements
                .map(|word| Some(word.as_str()?.to_owned()))
                .collect()
        };
        let keys = json.get("keys")?.as_array()?.iter();
        Some(CommandInfo {
            name: text("name")?,
            servers: list("in")?,
            group: text("group")?,
            since: text("since")?,
            arity: json.get("arity")?.as_i64()?,
            flags: list("flags")?,
            keys: keys.map(Json::as_i64).collect::<Option<_>>()?,
            acl: list("acl")?,
            key_specs: json.get("key_specs")?.clone(),
        })
    }
}

/// Returns the path of `commands.jsonl`.
pub fn path() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("data/commands.jsonl")
}

/// Reads the recorded metadata of Redis and Valkey.
///
/// # Panics
/// If the file is not in the format of [`to_jsonl`].
pub fn read() -> Vec<CommandInfo> {
    read_from(&path())
}

/// Reads the metadata of newer commands, taken from the manuals.
///
/// # Panics
/// If the file is not in the format of [`to_jsonl`].
pub fn read_documented() -> Vec<CommandInfo> {
    read_from(&path().with_file_name("announced.jsonl"))
}

fn read_from(path: &Path) -> Vec<CommandInfo> {
    let text = fs::read_to_string(path).expect("read the command metadata file");
    let info = |line: &str| {
        let json = serde_json::from_str(line).ok();
        json.and_then(|json: Json| CommandInfo::from_json(&json))
            .unwrap_or_else(|| panic!("{} has a malformed line: {line}", path.display()))
    };
    text.lines().map(info).collect()
}

/// Serializes the metadata, one JSON object per line.
pub fn to_jsonl(infos: &[CommandInfo]) -> String {
    infos
        .iter()
        .map(|info| format!("{}\n", info.to_json()))
        .collect()
}

/// Merges the metadata of several servers, sorted by command name.
pub fn merge(servers: impl IntoIterator<Item = Vec<CommandInfo>>) -> Vec<CommandInfo> {
    let mut merged: BTreeMap<String, Vec<CommandInfo>> = BTreeMap::new();
    for mut info in servers.into_iter().flatten() {
        let known = merged.entry(info.name.clone()).or_default();
        match known.iter_mut().find(|known| known.agrees(&info)) {
            Some(known) => known.servers.append(&mut info.servers),
            None => known.push(info),
        }
    }
    merged.into_values().flatten().collect()
}

/// Queries a server's command metadata and labels it with `name`.
///
/// # Panics
/// If the replies are not in Redis's RESP3 format.
pub fn query(client: &mut Client, name: &str) -> Vec<CommandInfo> {
    let docs = documents(call(client, &["COMMAND", "DOCS"]));
    let mut infos = Vec::new();
    for entry in array(call(client, &["COMMAND"])) {
        describe(entry, name, &docs, &mut infos);
    }
    infos
}

fn call(client: &mut Client, request: &[&str]) -> Value {
    let reply = client.call(request);
    reply.unwrap_or_else(|error| panic!("{request:?}: {error}"))
}

/// Group and version of every command and subcommand.
type CommandDocs = BTreeMap<String, (String, String)>;

fn documents(reply: Value) -> CommandDocs {
    let mut documents = CommandDocs::new();
    collect_documents(reply, &mut documents);
    documents
}

fn collect_documents(reply: Value, documents: &mut CommandDocs) {
    let Value::Map(commands) = reply else {
        panic!("COMMAND DOCS reply is not a map: {reply:?}");
    };
    for (name, document) in commands {
        let Value::Map(fields) = document else {
            panic!("command docs are not a map: {document:?}");
        };
        let (mut group, mut since) = (String::new(), String::new());
        for (field, value) in fields {
            match text(&field).as_str() {
                "group" => group = text(&value),
                "since" => since = text(&value),
                "subcommands" => collect_documents(value, documents),
                _ => {}
            }
        }
        documents.insert(text(&name), (group, since));
    }
}

fn describe(entry: Value, server: &str, docs: &CommandDocs, infos: &mut Vec<CommandInfo>) {
    let fields = array(entry);
    let [
        name,
        arity,
        flags,
        first,
        last,
        step,
        acl,
        _tips,
        key_specs,
        subcommands,
    ] = <[Value; 10]>::try_from(fields).expect("an entry of COMMAND has ten fields");
    let name = text(&name);
    let (group, since) = docs
        .get(&name.to_lowercase())
        .or(docs.get(&name))
        .cloned()
        .unwrap_or_default();
    infos.push(CommandInfo {
        name: name.to_lowercase(),
        servers: vec![server.to_owned()],
        group,
        since,
        arity: integer(&arity),
        flags: words(flags),
        keys: [first, last, step].iter().map(integer).collect(),
        acl: words(acl),
        key_specs: array(key_specs).into_iter().map(key_spec).collect(),
    });
    for subcommand in array(subcommands) {
        describe(subcommand, server, docs, infos);
    }
}

/// Converts a key spec to JSON, dropping its notes.
fn key_spec(spec: Value) -> Json {
    let Value::Map(fields) = spec else {
        panic!("key spec is not a map: {spec:?}");
    };
    let fields = fields.into_iter().filter(|(name, _)| text(name) != "notes");
    fields
        .map(|(name, value)| {
            let value = match value {
                Value::Set(_) => json!(words(value)),
                other => tree(other),
            };
            (text(&name), value)
        })
        .collect()
}

fn tree(value: Value) -> Json {
    match value {
        Value::Map(fields) => fields
            .into_iter()
            .map(|(name, value)| (text(&name), tree(value)))
            .collect(),
        Value::Integer(number) => json!(number),
        other => json!(text(&other)),
    }
}

fn words(value: Value) -> Vec<String> {
    let mut words: Vec<String> = array(value).iter().map(text).collect();
    words.sort_unstable();
    words
}

fn array(value: Value) -> Vec<Value> {
    value
        .elements()
        .expect("COMMAND field is an array or a set")
}

fn text(value: &Value) -> String {
    value.text().expect("COMMAND field is a string")
}

fn integer(value: &Value) -> i64 {
    value.integer().expect("COMMAND field is an integer")
}
