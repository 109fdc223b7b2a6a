//! Turns Garnet's settings into parameters, and refuses those that cannot be ignored safely.

use std::ffi::OsStr;
use std::net::IpAddr;
use std::num::NonZeroU32;
use std::path::{self, Path, PathBuf};

use almandine_catalog::params::Params;
use almandine_catalog::params::layers::{Account, Layers};
use almandine_storage::formats::disk::{Disk, RealDisk};

use super::{
    ALREADY_ON, Origin, SettingError, Settings, has_aof_files, has_file, log_level, tuning,
    yes_or_no,
};

/// Settings whose values need no translation, and their parameters.
const VERBATIM: [(&str, &str); 9] = [
    ("port", "port"),
    ("unixsocketperm", "unixsocketperm"),
    ("max-databases", "databases"),
    ("cluster-announce-ip", "cluster-announce-ip"),
    ("cluster-announce-port", "cluster-announce-port"),
    ("cluster-announce-hostname", "cluster-announce-hostname"),
    ("slowlog-max-len", "slowlog-max-len"),
    ("slowlog-log-slower-than", "slowlog-log-slower-than"),
    ("network-connection-limit", "maxclients"),
];
/// Garnet's memory limit if none is given.
const DEFAULT_MEMORY: &str = "16g";

type Outcome = Result<(), SettingError>;

/// What to do if the directory for checkpoints does not exist.
#[derive(Clone, Copy)]
pub(crate) enum MissingDir {
    Create,
    /// A check changes nothing, so it examines the directory in which the node would create it.
    UseAncestor,
}

/// What becomes of the value of a flag.
pub(crate) enum Replacement {
    Keep,
    Path(PathBuf),
    Skip,
}

/// Applies the settings of one origin to the current layer.
pub(crate) struct Translation<'a> {
    pub(crate) settings: &'a Settings,
    pub(crate) layers: &'a mut Layers,
    pub(crate) origin: Origin,
    pub(crate) missing_dir: MissingDir,
}

impl<'a> Translation<'a> {
    pub(crate) fn apply(&mut self) -> Outcome {
        if self.origin == Origin::File {
            check(self.settings)?;
            if !self.settings.has_file() {
                return Ok(());
            }
            self.apply_plain_keys()?;
            self.apply_access_keys()?;
            self.apply_storage_keys()?;
        }
        self.apply_storage()?;
        self.apply_cluster()?;
        if self.given("auth").is_some() && self.settings.uses_acl() {
            self.set("auth", "acl-implicit-access", "yes")?;
        }
        if self.given("auth").is_some() && self.settings.is("auth", "AclWithAad") {
            self.apply_entra_id()?;
        }
        Ok(())
    }

    /// Garnet checks no password in this mode, and its users need no rule for tokens.
    fn apply_entra_id(&mut self) -> Outcome {
        const AUTHORITY: &str = "https://login.microsoftonline.com";
        let settings = self.settings;
        let list = |name| match settings.get(name) {
            Some(list) if !list.is_empty() => Ok(list.replace(',', " ")),
            _ => Err(settings.error("auth", format!("AclWithAad needs --{name}"))),
        };
        let mut parameters = vec![
            ("acl-token-only", "yes".to_owned()),
            ("token-issuer", list("aad-issuers")?),
            ("token-audience", list("aad-audiences")?),
            ("token-user-claim", "oid groups".to_owned()),
        ];
        if settings.switch("aad-validate-acl-username")? != Some(true) {
            // Only the token of a listed application that has proved its identity, and acts for no user.
            let applications = list("aad-authorized-app-ids")?;
            let ids = applications
                .split_whitespace()
                .map(|id| format!("appid={id} "));
            let claims = String::from_iter(ids) + "appidacr=1 appidacr=2 scp=";
            parameters.push(("token-required-claims", claims));
        }
        if !settings.overrides("token-keys-file") {
            let authority = settings.get("aad-authority").unwrap_or(AUTHORITY);
            let url = format!(
                "{}/common/.well-known/openid-configuration",
                authority.trim_end_matches('/')
            );
            parameters.push(("token-discovery-url", url));
        }
        parameters.retain(|(param, _)| !settings.overrides(param));
        let mut parameters = parameters.into_iter();
        parameters.try_for_each(|(param, value)| self.set("auth", param, value))
    }

    /// Translates the value of a parameter's flag, if only Garnet would accept it.
    pub(crate) fn replacement(
        &self,
        param: &str,
        word: &OsStr,
    ) -> Result<Replacement, SettingError> {
        let is_from = |flag| self.settings.flag(flag).is_some_and(|value| value == word);
        Ok(match param {
            "dir" if is_from("checkpointdir") => {
                Replacement::Path(self.directory("checkpointdir", Path::new(word))?)
            }
            "aclfile" if is_from("acl-file") && self.settings.uses_acl() => {
                Replacement::Path(self.absolute("acl-file", Path::new(word))?)
            }
            "maxclients" if is_from("network-connection-limit") && word == "-1" => {
                Replacement::Skip
            }
            _ => Replacement::Keep,
        })
    }

    fn given(&self, name: &str) -> Option<&'a str> {
        self.settings.given_in(self.origin, name)
    }

    /// Sets a parameter on behalf of the setting `name`.
    fn set(&mut self, name: &str, param: &str, value: impl AsRef<OsStr>) -> Outcome {
        let result = self
            .layers
            .flag(param, &[value.as_ref().as_encoded_bytes()]);
        result.map_err(|reason| self.settings.error(name, reason))
    }

    /// Garnet's paths start at the working directory, not at `dir`.
    fn absolute(&self, name: &str, path: &Path) -> Result<PathBuf, SettingError> {
        path::absolute(path).map_err(|error| self.settings.error(name, error))
    }

    fn set_path(&mut self, name: &str, param: &str) -> Outcome {
        match self.given(name) {
            Some(path) => self.set(name, param, self.absolute(name, Path::new(path))?),
            None => Ok(()),
        }
    }

    fn directory(&self, name: &str, path: &Path) -> Result<PathBuf, SettingError> {
        let path = self.absolute(name, path)?;
        let missing = Vec::from_iter(path.ancestors().take_while(|dir| !dir.exists()));
        // `-c redis.conf` is a common mistake.
        if !path.is_dir()
            && (missing.is_empty()
                || path
                    .extension()
                    .is_some_and(|extension| extension == "conf"))
        {
            return Err(self
                .settings
                .error(name, format!("{} is not a directory", path.display())));
        }
        if let MissingDir::UseAncestor = self.missing_dir {
            return Ok(path
                .ancestors()
                .nth(missing.len())
                .unwrap_or(&path)
                .to_owned());
        }
        for dir in missing.into_iter().rev() {
            RealDisk.create_dir(dir).map_err(|error| {
                self.settings
                    .error(name, format!("cannot create {}: {error}", dir.display()))
            })?;
        }
        Ok(path)
    }

    fn apply_plain_keys(&mut self) -> Outcome {
        for (name, param) in VERBATIM {
            match (param, self.given(name)) {
                (_, None) | ("maxclients", Some("-1")) => {}
                ("slowlog-log-slower-than", Some("0")) => self.set(name, param, "-1")?,
                (_, Some(value)) => self.set(name, param, value)?,
            }
        }
        for (name, param) in [
            ("aof", "appendonly"),
            ("cluster", "cluster-enabled"),
            ("enable-debug-command", "enable-debug-command"),
            (
                "cluster-preferred-endpoint-type",
                "cluster-preferred-endpoint-type",
            ),
        ] {
            match self.given(name).map(str::to_ascii_lowercase).as_deref() {
                None => {}
                Some("unknown") => self.set(name, param, "unknown-endpoint")?,
                Some("all") => self.set(name, param, "yes")?,
                Some(value) => self.set(name, param, yes_or_no(OsStr::new(value)))?,
            }
        }
        if let Some(level) = self.given("logger-level") {
            self.set("logger-level", "loglevel", log_level(OsStr::new(level)))?;
        }
        self.set_path("unixsocket", "unixsocket")?;
        self.set_path("file-logger", "logfile")
    }

    fn apply_access_keys(&mut self) -> Outcome {
        let settings = self.settings;
        // Garnet's protected mode only chooses the default addresses.
        let is_protected = settings.switch("protected-mode")?;
        let addresses = self
            .given("bind")
            .or(is_protected.unwrap_or(false).then_some("127.0.0.1 -::1"));
        let mut is_public = is_protected == Some(false);
        if let Some(addresses) = addresses {
            let addresses = Vec::from_iter(
                addresses
                    .split([' ', ','])
                    .filter(|address| !address.is_empty()),
            );
            is_public |= addresses
                .iter()
                .any(|address| address.parse::<IpAddr>().is_ok_and(|ip| !ip.is_loopback()));
            self.set("bind", "bind", addresses.join(","))?;
        }
        if settings.get("auth").is_none() || settings.is("auth", "NoAuth") {
            if is_public {
                self.set("protected-mode", "protected-mode", "no")?;
            }
            return Ok(());
        }
        if let Some(password) = self.given("password") {
            self.set("password", "requirepass", password)?;
        }
        if settings.uses_acl() {
            self.set_path("acl-file", "aclfile")?;
        }
        Ok(())
    }

    fn apply_storage_keys(&mut self) -> Outcome {
        let settings = self.settings;
        let has_tier = settings.is_on("storage-tier");
        if let Some(size) = self.given("memory").or(has_tier.then_some(DEFAULT_MEMORY)) {
            let bytes = parse_size(size)
                .ok_or_else(|| settings.error("memory", "argument must be a size such as 256m"))?;
            self.set("memory", "maxmemory", bytes.to_string())?;
        }
        if settings.get("memory").is_some() {
            self.set("memory", "maxmemory-policy", "allkeys-lru")?;
        }
        let name = if settings.get("checkpointdir").is_some() {
            "checkpointdir"
        } else {
            "logdir"
        };
        if let Some(dir) = settings.get(name)
            && settings
                .flag("checkpointdir")
                .or(settings.flag("dir"))
                .is_none()
        {
            self.set(name, "dir", self.directory(name, Path::new(dir))?)?;
        }
        // Such a server is a cache, and may have no writable volume.
        if !settings.is_on("recover") && settings.get(name).is_none() && !settings.overrides("dir")
        {
            self.set("recover", "save", "")?;
        }
        Ok(())
    }

    fn apply_storage(&mut self) -> Outcome {
        let settings = self.settings;
        if settings.switch("storage-tier")? != Some(true) {
            if settings.flag("logdir").is_some_and(|dir| !dir.is_empty()) {
                return Err(settings.error("logdir", "it needs --storage-tier"));
            }
        } else if self
            .given("storage-tier")
            .or(self.given("logdir"))
            .is_some()
        {
            let dir = settings
                .get("logdir")
                .filter(|dir| !dir.is_empty())
                .unwrap_or(".");
            self.set(
                "logdir",
                "tier-dir",
                self.absolute("logdir", Path::new(dir))?,
            )?;
        }
        if self.given("aof-commit-wait").is_some()
            && settings.switch("aof-commit-wait")? == Some(true)
        {
            self.set("aof-commit-wait", "appendonly", "yes")?;
            self.set("aof-commit-wait", "appendfsync", "always")?;
        }
        match self.given("checkpoint-freq").map(str::parse::<u32>) {
            None => Ok(()),
            // Every exported file has this value, so it does not show that the operator wants no snapshots.
            Some(Ok(0)) if self.origin == Origin::File => Ok(()),
            Some(Ok(0)) => self.set("checkpoint-freq", "save", ""),
            Some(Ok(seconds)) => self.set("checkpoint-freq", "save", format!("{seconds} 1")),
            Some(Err(_)) => {
                Err(settings.error("checkpoint-freq", "argument must be a number of seconds"))
            }
        }
    }

    fn apply_cluster(&mut self) -> Outcome {
        if let Some(seconds) = self.given("cluster-timeout") {
            let seconds: NonZeroU32 = seconds.parse().map_err(|_| {
                self.settings.error(
                    "cluster-timeout",
                    "argument must be a positive number of seconds",
                )
            })?;
            self.set(
                "cluster-timeout",
                "cluster-node-timeout",
                format!("{seconds}000"),
            )?;
        }
        for (name, param) in [
            ("cluster-username", "masteruser"),
            ("cluster-password", "masterauth"),
            ("cluster-password", "cluster-secret"),
        ] {
            // An empty `cluster-secret` would open the bus.
            if let Some(value) = self.given(name)
                && !value.is_empty()
                && !self.settings.overrides(param)
                && !self.settings.overrides(&format!("{param}-file"))
            {
                self.set(name, param, value)?;
            }
        }
        Ok(())
    }
}

/// Withdraws what `garnet.conf` has implied, where the other sources of parameters have changed the premise.
pub(crate) fn reconcile(settings: &Settings, params: &mut Params, accounts: &[Account]) -> Outcome {
    let has_password = params.default_password().is_some();
    if settings.is("auth", "Password")
        && !has_password
        && settings
            .flag("password")
            .or(settings.flag("requirepass"))
            .is_none()
    {
        return Err(settings.error("auth", "Password needs --password"));
    }
    let is_implied = |param| settings.has_file() && !settings.overrides(param);
    // Protected mode also guards the cluster bus.
    if is_implied("protected-mode")
        && (has_password
            || params.acl_token_only
            || !params.aclfile.is_empty()
            || !accounts.is_empty())
    {
        params.protected_mode = true;
    }
    if is_implied("maxmemory-policy") && params.has_tier() {
        params.maxmemory_policy = Params::default().maxmemory_policy;
    }
    settings.switch("aof-null-device")?;
    if settings.null_device().is_some() {
        store_nothing(settings, params);
    }
    // The policy and the save points decide whether the node is a cache.
    params.derive_defaults();
    Ok(())
}

/// Turns off the files that Garnet would send to its null device. Files that exist may hold the only copy of their keys,
/// so they stay in use.
fn store_nothing(settings: &Settings, params: &mut Params) {
    if !settings.overrides("appendonly") {
        params.choose_aof(params.appendonly && has_aof_files(params));
    }
    let wants_snapshots = settings.is_on("recover")
        || settings.get("checkpoint-freq").is_some_and(|it| it != "0")
        || settings.overrides("save");
    if !wants_snapshots && !has_file(params, &params.dbfilename) {
        params.save.clear();
    }
}

/// Parses a size such as `64m` or `4MB`. All units are binary.
fn parse_size(text: &str) -> Option<u64> {
    let text = text.to_ascii_lowercase();
    let (digits, unit) = text.split_at(text.bytes().take_while(u8::is_ascii_digit).count());
    let unit = unit.strip_suffix('b').unwrap_or(unit);
    let power = ["", "k", "m", "g", "t", "p"]
        .iter()
        .position(|known| *known == unit)?;
    digits.parse::<u64>().ok()?.checked_mul(1 << (10 * power))
}

fn check(settings: &Settings) -> Outcome {
    const LOCAL_FILES: &str = "files must be on a local volume; see --dir";
    let refuse = |name, reason: &str| Err(settings.error(name, format!("not supported: {reason}")));
    for name in ALREADY_ON {
        // In a file, `false` is merely Garnet's default.
        if settings.switch(name)? == Some(false)
            && settings.flag(name).is_some()
            && ["lua", "recover"].contains(&name)
        {
            return refuse(name, "it cannot be turned off");
        }
    }
    for (name, reason) in [
        (
            "tls",
            "replace it with --tls-port, --port 0 and PEM files in --tls-cert-file, --tls-key-file and --tls-ca-cert-file",
        ),
        ("use-azure-storage", LOCAL_FILES),
        ("use-azure-storage-for-config-import", LOCAL_FILES),
    ] {
        if settings.switch(name)? == Some(true) {
            return refuse(name, reason);
        }
    }
    if settings.is("device-type", "AzureStorage") {
        return refuse("device-type", LOCAL_FILES);
    }
    if settings.get("lua-allowed-functions").is_some() {
        return refuse(
            "lua-allowed-functions",
            "the Lua sandbox is fixed; deny scripts with the ACL rule -@scripting instead",
        );
    }
    // Users of Redis expect -p to set the port, and -s the socket.
    for name in ["page", "segment"] {
        if settings
            .flag(name)
            .is_some_and(|size| size.parse::<u16>().is_ok() || parse_size(size).is_none())
        {
            return Err(settings.error(name, "argument must be a size such as 32m"));
        }
    }
    for (name, _) in tuning::ignored().filter(|(name, _)| *name != "config-export-path") {
        if settings
            .flag(name)
            .is_some_and(|value| value.ends_with(".conf"))
        {
            return Err(settings.error(name, "a configuration file must come before the flags"));
        }
    }
    match settings.get("auth").map(str::to_ascii_lowercase).as_deref() {
        None | Some("" | "noauth" | "password" | "acl" | "aclwithaad") => Ok(()),
        Some(mode) => Err(settings.error(
            "auth",
            format!(
                "'{}' is not supported, only NoAuth, Password, ACL and AclWithAad are",
                mode.escape_debug()
            ),
        )),
    }
}
