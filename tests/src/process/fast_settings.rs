//! The settings with which a test's node waits for no disk and no replica, unless the test asks for that.
//!
//! They are passed in the environment, which a flag overrides, and which Redis and Valkey ignore. The environment would
//! override a file, so a parameter that the file names is left out.

/// The parameters of every node.
const FILES: [(&str, &str); 2] = [("appendonly", "no"), ("appendfsync", "everysec")];
/// The parameters of a member. CONFIG REWRITE would add them to a standalone node's file, which Redis then refuses.
const MODE: [(&str, &str); 3] = [
    ("ack-mode", "async"),
    ("min-insync", "1"),
    ("two-node-policy", "primary-survives"),
];
/// Another build may be too old to know this parameter, and would warn of it.
const RETURN_TIMEOUT: (&str, &str) = ("cluster-return-timeout", "60000");
/// The words that bring in settings under other names, or from other files.
const OTHER_SOURCES: [&str; 3] = ["include", "config-import-path", "aof-null-device"];

/// Returns the variables for a node whose arguments, variables and configuration are all in `given`.
pub(super) fn variables(given: &str, is_this_build: bool) -> Vec<(String, &'static str)> {
    let given = given.to_lowercase().replace('_', "-");
    let words = given.split(|it: char| it.is_whitespace() || it == '=');
    let words = Vec::from_iter(words.map(|it| {
        let name = it.strip_prefix("almandine-");
        name.unwrap_or(it.trim_start_matches('-'))
    }));
    let has_any = |names: &[&str]| names.iter().any(|name| words.contains(name));
    if has_any(&OTHER_SOURCES) {
        return Vec::new();
    }
    let mut settings = FILES.to_vec();
    if has_any(&["cluster", "cluster-enabled", "replication-group"]) {
        settings.extend(MODE);
        settings.extend(is_this_build.then_some(RETURN_TIMEOUT));
    }
    let variable = |name: &str| format!("ALMANDINE_{}", name.to_uppercase().replace('-', "_"));
    let is_garnet_aof = has_any(&["aof", "aof-commit-wait"]) || given.contains("enableaof");
    settings.retain(|(name, _)| !(has_any(&[name]) || (*name == "appendonly" && is_garnet_aof)));
    Vec::from_iter(settings.into_iter().map(|it| (variable(it.0), it.1)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(given: &str) -> Vec<String> {
        Vec::from_iter(variables(given, true).into_iter().map(|it| it.0))
    }

    #[test]
    fn a_parameter_that_the_test_names_is_left_out() {
        for given in ["--appendonly=yes", "APPENDONLY yes\n", "--aof"] {
            assert_eq!(names(given), ["ALMANDINE_APPENDFSYNC"], "{given}");
        }
        assert_eq!(names("ALMANDINE_APPENDFSYNC"), ["ALMANDINE_APPENDONLY"]);
        assert_eq!(names("--replication-group --min-insync 2").len(), 5);
        assert!(names("--include other.conf").is_empty());
    }
}
