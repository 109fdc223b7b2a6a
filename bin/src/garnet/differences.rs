//! Warns of the settings that do not do here what they do in Garnet.

use std::path::Path;

use almandine_catalog::params::Params;

use super::{Origin, Settings, tuning};

/// Returns the warnings for a node that starts with `params`.
pub(crate) fn warnings(settings: &Settings, params: &Params) -> Vec<String> {
    if !settings.are_for_garnet() {
        return Vec::new();
    }
    let differences = storage(settings, params)
        .into_iter()
        .chain(access(settings, params))
        .chain(entra_id(settings))
        .chain(file_keys(settings, params));
    let differences = differences
        .filter(|(_, applies, _)| *applies)
        .map(|(name, _, text)| format!("{} {text}", settings.subject(name)));
    let is_set = |name: &str| {
        settings
            .get(name)
            .is_some_and(|value| !["0", "false", "Default"].contains(&value))
    };
    let ignored = tuning::ignored()
        .filter(|(name, _)| settings.flag(name).is_some() || is_set(name))
        .filter(|(name, _)| Some(*name) != settings.null_device());
    differences
        .chain(
            ignored.map(|(name, reason)| {
                format!("{} has no effect: {reason}", settings.subject(name))
            }),
        )
        .collect()
}

/// A setting, whether the difference applies, and its description.
type Difference = (&'static str, bool, &'static str);

fn evicts(params: &Params) -> bool {
    params.maxmemory_policy != Params::default().maxmemory_policy
}

fn storage(settings: &Settings, params: &Params) -> Vec<Difference> {
    let memory = settings.flag("memory");
    let has_policy =
        evicts(params) || params.has_tier() || settings.flag("maxmemory-policy").is_some();
    let persists = ["aof", "checkpoint-freq", "checkpointdir"]
        .into_iter()
        .find(|name| {
            settings
                .get(name)
                .is_some_and(|value| !["0", "false", "no"].contains(&value))
        });
    let keeps_keys = params.appendonly || !params.save.is_empty();
    vec![
        (
            settings.null_device().unwrap_or_default(),
            settings.null_device().is_some()
                && params.appendonly
                && !settings.overrides("appendonly"),
            "leaves the AOF on, because its files exist. To store nothing as Garnet does, stop the node and remove them",
        ),
        (
            "clean-cluster-config",
            settings.flag("clean-cluster-config").is_some()
                && params.clean_cluster_config
                && keeps_keys
                && persists.is_some(),
            "discards the membership but not the keys, and a node with keys cannot join a cluster. Omit the flag: the node rejoins by itself",
        ),
        (
            "logdir",
            settings.lacks_checkpoint_dir(&params.dir)
                && Path::new(&params.tier_dir) != Path::new(&params.dir),
            "holds only the tier, and the AOF and snapshots go to the working directory. To keep them on that volume as Garnet does, add --checkpointdir and move any existing ones there",
        ),
        (
            "memory",
            memory.is_some() && !has_policy,
            "makes writes fail with OOM at the limit. To drop old keys as Garnet does, add --maxmemory-policy allkeys-lru",
        ),
        (
            "memory",
            memory.is_some_and(|size| size.ends_with(['k', 'm', 'g', 'K', 'M', 'G'])),
            "counts k, m and g in powers of 1000. For Garnet's sizes, write kb, mb or gb",
        ),
        (
            persists.unwrap_or_default(),
            persists.is_some() && keeps_keys && !settings.is_on("recover"),
            "keeps data that is loaded at every start, whereas Garnet would start empty. Add --recover to confirm that",
        ),
        (
            "slowlog-log-slower-than",
            settings.flag("slowlog-log-slower-than") == Some("0"),
            "0 logs every command. To turn the slow log off as Garnet does, write --slowlog-log-slower-than -1",
        ),
    ]
}

fn entra_id(settings: &Settings) -> [Difference; 2] {
    let is_entra_id = settings.is("auth", "AclWithAad");
    [
        (
            "auth",
            is_entra_id && !settings.is_on("aad-validate-acl-username"),
            "admits a token only as the user that its oid or one of its groups names, whereas Garnet would admit it as any user. Give other users the rule token:appid=ID",
        ),
        (
            "aad-issuers",
            !is_entra_id && settings.flag("aad-issuers").is_some(),
            "has no effect without --auth AclWithAad",
        ),
    ]
}

fn access(settings: &Settings, params: &Params) -> Vec<Difference> {
    let has = |name| settings.flag(name).is_some();
    let is_acl = settings.uses_acl();
    let is_relative = |name| {
        has("checkpointdir")
            && settings
                .flag(name)
                .is_some_and(|path| Path::new(path).is_relative())
    };
    let relative = "is relative to --checkpointdir, not to the working directory as in Garnet. Write an absolute path";
    let is_local = |address: &String| {
        address.starts_with("127.") || ["::1", "-::1", "localhost"].contains(&address.as_str())
    };
    let has_password = params.default_password().is_some();
    vec![
        (
            "password",
            has("password") && !is_acl && !settings.is("auth", "Password"),
            "is required of clients, whereas Garnet would ignore it. Add --auth Password to confirm that",
        ),
        (
            "acl-file",
            has("acl-file") && !params.acl_implicit_access,
            "gives users only the keys and channels that it lists. For Garnet's meaning, add --auth ACL",
        ),
        ("acl-file", !is_acl && is_relative("acl-file"), relative),
        ("file-logger", is_relative("file-logger"), relative),
        ("unixsocket", is_relative("unixsocket"), relative),
        (
            "bind",
            has("bind")
                && params.protected_mode
                && !has_password
                && params.aclfile.is_empty()
                && !params.bind.iter().all(is_local),
            "admits other hosts only if there is a password. To admit them without one as Garnet does, add --protected-mode no",
        ),
        (
            "auth",
            (is_acl || settings.is("auth", "Password"))
                && params.protected_mode
                && params.port != 0
                && !has("bind")
                && params.bind == Params::default().bind,
            "lets other hosts log in, whereas Garnet in protected mode listens only on loopback. Add --bind to choose the addresses",
        ),
        (
            "network-connection-limit",
            settings.is("network-connection-limit", "-1") && !has("maxclients"),
            "is -1, but the number of clients is always limited. To allow more than 10000, add --maxclients",
        ),
        (
            "cluster-port",
            has("cluster-port"),
            "is the port of the cluster bus, and must differ from --port. For the client port that Garnet announces with it, write --cluster-announce-port",
        ),
        (
            "cluster-timeout",
            has("cluster-timeout") && !has("cluster-node-timeout"),
            "delays automatic failover by that time. For the faster default, add --cluster-node-timeout auto",
        ),
    ]
}

fn file_keys(settings: &Settings, params: &Params) -> Vec<Difference> {
    let has = |name| settings.given_in(Origin::File, name).is_some();
    vec![
        (
            "memory",
            has("memory") && evicts(params) && settings.flag("maxmemory-policy").is_none(),
            "evicts keys at the limit, as Garnet does. To refuse writes instead, add --maxmemory-policy noeviction",
        ),
        (
            "password",
            has("password") && params.default_password().is_none(),
            "is ignored, as in Garnet. To require it, add --auth Password",
        ),
        (
            "acl-file",
            has("acl-file") && params.aclfile.is_empty(),
            "is ignored, as in Garnet. To load it, add --auth ACL",
        ),
        (
            "recover",
            settings.has_file()
                && !settings.is_on("recover")
                && params.save.is_empty()
                && !params.appendonly
                && !settings.overrides("save"),
            "is off, so the node saves nothing by itself, although it loads any snapshot that it finds. To keep the data, add --recover",
        ),
        (
            "lua",
            has("lua") && !settings.is_on("lua"),
            "is false, but scripts are always available. To deny them, use the ACL rule -@scripting",
        ),
        (
            "cluster-port",
            has("cluster-port"),
            "has no effect: peers use the cluster bus; see --cluster-announce-port and --cluster-announce-bus-port",
        ),
        (
            "clean-cluster-config",
            has("clean-cluster-config") && settings.is_on("clean-cluster-config"),
            "has no effect: a node keeps its membership, also if its address changes. To discard it once, add --clean-cluster-config",
        ),
    ]
}
