//! Reads `garnet.conf`: one JSON object, which may have comments and trailing commas.

use std::path::Path;

use almandine_catalog::params::{conf, text};
use jsonc_parser::{JsonValue, ParseOptions, parse_to_value};

/// The keys that matter here, with their flags. Like Garnet, the reader skips all others.
const KEYS: &[(&str, &str)] = &[
    ("Port", "port"),
    ("Address", "bind"),
    ("ProtectedMode", "protected-mode"),
    ("UnixSocketPath", "unixsocket"),
    ("UnixSocketPermission", "unixsocketperm"),
    ("NetworkConnectionLimit", "network-connection-limit"),
    ("MaxDatabases", "max-databases"),
    ("LogMemorySize", "memory"),
    ("MemorySize", "memory"),
    ("EnableStorageTier", "storage-tier"),
    ("LogDir", "logdir"),
    ("CheckpointDir", "checkpointdir"),
    ("CheckpointFrequencySecs", "checkpoint-freq"),
    ("Recover", "recover"),
    ("EnableAOF", "aof"),
    ("WaitForCommit", "aof-commit-wait"),
    ("UseAofNullDevice", "aof-null-device"),
    ("UseAzureStorage", "use-azure-storage"),
    ("DeviceType", "device-type"),
    ("EnableCluster", "cluster"),
    ("CleanClusterConfig", "clean-cluster-config"),
    ("ClusterAnnounceIp", "cluster-announce-ip"),
    ("ClusterAnnouncePort", "cluster-announce-port"),
    ("ClusterAnnounceHostname", "cluster-announce-hostname"),
    (
        "ClusterPreferredEndpointType",
        "cluster-preferred-endpoint-type",
    ),
    ("ClusterAddress", "cluster-address"),
    ("ClusterPort", "cluster-port"),
    ("ClusterUsername", "cluster-username"),
    ("ClusterPassword", "cluster-password"),
    ("AuthenticationMode", "auth"),
    ("Password", "password"),
    ("AclFile", "acl-file"),
    ("AadAuthority", "aad-authority"),
    ("AadAudiences", "aad-audiences"),
    ("AadIssuers", "aad-issuers"),
    ("AuthorizedAadApplicationIds", "aad-authorized-app-ids"),
    ("AadValidateUsername", "aad-validate-acl-username"),
    ("EnableTLS", "tls"),
    ("EnableDebugCommand", "enable-debug-command"),
    ("EnableLua", "lua"),
    ("LuaAllowedFunctions", "lua-allowed-functions"),
    ("LuaScriptTimeoutMs", "lua-script-timeout"),
    ("LuaScriptMemoryLimit", "lua-script-memory-limit"),
    ("DisablePubSub", "no-pubsub"),
    ("LoadModuleCS", "loadmodulecs"),
    ("LogLevel", "logger-level"),
    ("FileLogger", "file-logger"),
    ("SlowLogThreshold", "slowlog-log-slower-than"),
    ("SlowLogMaxEntries", "slowlog-max-len"),
];

/// A key that has a value.
#[derive(Debug, PartialEq)]
pub(super) struct Entry {
    pub(super) key: &'static str,
    pub(super) flag: &'static str,
    pub(super) value: String,
}

/// Returns whether a configuration file is Garnet's. A pipe is not examined, because it can be read only once.
pub(crate) fn is_json(path: &Path) -> bool {
    path.is_file() && read_text(path).is_ok_and(|text| starts_like_json(&text))
}

fn starts_like_json(text: &str) -> bool {
    text.trim_start().starts_with(['{', '/'])
}

fn read_text(path: &Path) -> Result<String, String> {
    let bytes = conf::read_bytes(path).map_err(|error| error.to_string())?;
    let text = text::decoded(&bytes).map_err(|error| error.to_string())?;
    String::from_utf8(text.to_vec()).map_err(|error| error.to_string())
}

pub(super) fn read(path: &Path) -> Result<Vec<Entry>, String> {
    parse(&read_text(path)?)
}

fn parse(text: &str) -> Result<Vec<Entry>, String> {
    const NO_OBJECT: &str = "the file is not a JSON object; for the syntax of redis.conf, add --config-import-format RedisConf";
    let object = match parse_to_value(text, &ParseOptions::default()) {
        Ok(Some(JsonValue::Object(object))) => object,
        Err(error) if starts_like_json(text) => return Err(error.to_string()),
        _ => return Err(NO_OBJECT.to_owned()),
    };
    let mut entries = Vec::<Entry>::new();
    for (name, value) in object {
        let Some(&(key, flag)) = KEYS.iter().find(|(key, _)| key.eq_ignore_ascii_case(&name))
        else {
            continue;
        };
        let value = match value {
            JsonValue::Array(elements) => elements
                .into_iter()
                .map(scalar)
                .collect::<Option<Vec<_>>>()
                .map(|words| words.join(",")),
            value => scalar(value),
        };
        let value =
            value.ok_or_else(|| format!("{key} must be a string, a number or a boolean"))?;
        if value.is_empty() {
            continue;
        }
        if let Some(other) = entries.iter().find(|entry| entry.flag == flag) {
            return Err(format!(
                "{name} and {} are the same setting; remove one",
                other.key
            ));
        }
        entries.push(Entry { key, flag, value });
    }
    Ok(entries)
}

fn scalar(value: JsonValue<'_>) -> Option<String> {
    match value {
        JsonValue::String(text) => Some(text.into_owned()),
        JsonValue::Number(digits) => Some(digits.to_owned()),
        JsonValue::Boolean(value) => Some(value.to_string()),
        JsonValue::Null => Some(String::new()),
        JsonValue::Object(_) | JsonValue::Array(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use almandine_storage::Rng;

    use super::*;

    #[test]
    fn a_damaged_file_never_reveals_its_password() {
        let text = r#"/* a */ { "Password": "s3cret//", "LogDir": null, "Other": [{}], }"#;
        assert_eq!(parse(text).unwrap()[0].value, "s3cret//");
        for seed in 0..5000 {
            let mut rng = Rng::new(seed);
            let mut damaged = text.as_bytes().to_vec();
            for _ in 0..=rng.below(3) {
                damaged[rng.below(text.len())] = text.as_bytes()[rng.below(text.len())];
            }
            let error = parse(str::from_utf8(&damaged).unwrap())
                .err()
                .unwrap_or_default();
            assert!(!error.contains("s3cret"), "seed {seed}: {error}");
        }
    }

    #[test]
    fn deep_nesting_is_an_error() {
        assert!(parse(&r#"{"a":["#.repeat(100_000)).is_err());
    }
}
