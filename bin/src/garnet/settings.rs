//! Garnet's settings as the operator has written them, under the names of their flags.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};

use almandine_catalog::params::TABLE;
use almandine_catalog::params::layers::ENV_PREFIX;

use super::file::{self, Entry};
use super::{flag_names, yes_or_no};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Origin {
    File,
    Flag,
}

#[derive(Debug)]
pub(crate) struct SettingError {
    pub(crate) origin: Origin,
    /// The flag, or the file and its key.
    pub(crate) subject: String,
    pub(crate) reason: String,
}

#[derive(Debug, Default)]
pub(crate) struct Settings {
    /// The last value of every flag. clap does not report which alias was used.
    flags: BTreeMap<String, String>,
    path: Option<PathBuf>,
    entries: Vec<Entry>,
}

impl Settings {
    /// Collects the flags from arguments whose values have been joined.
    pub(crate) fn from_args(args: &[OsString]) -> Settings {
        let flag = |arg: &OsString| {
            let arg = arg.to_string_lossy();
            let (name, value) = arg.split_once('=').unwrap_or((&arg, ""));
            Some((
                name.strip_prefix("--")?.to_owned(),
                value.replace('\0', " "),
            ))
        };
        Settings {
            flags: args.iter().filter_map(flag).collect(),
            ..Settings::default()
        }
    }

    pub(crate) fn read_file(&mut self, path: &Path) -> Result<(), SettingError> {
        self.entries = file::read(path).map_err(|reason| SettingError {
            origin: Origin::File,
            subject: path.display().to_string(),
            reason,
        })?;
        self.path = Some(path.to_owned());
        Ok(())
    }

    pub(super) fn has_file(&self) -> bool {
        self.path.is_some()
    }

    /// Whether any setting is one that Redis lacks.
    pub(super) fn are_for_garnet(&self) -> bool {
        let aliases = TABLE.iter().flat_map(|param| param.flags.iter().copied());
        self.has_file()
            || flag_names()
                .chain(aliases)
                .any(|name| self.flags.contains_key(name))
    }

    /// Whether Garnet would keep its checkpoints in `--logdir`, while the node uses its working directory.
    pub(crate) fn lacks_checkpoint_dir(&self, dir: &str) -> bool {
        let is_working_dir = almandine_platform::fs::canonicalize(Path::new("."))
            .is_ok_and(|path| path == Path::new(dir));
        is_working_dir
            && self.is_on("storage-tier")
            && self.flag("logdir").is_some()
            && self.get("checkpointdir").or(self.flag("dir")).is_none()
    }

    pub(crate) fn flag(&self, name: &str) -> Option<&str> {
        self.flags.get(name).map(String::as_str)
    }

    /// Whether a flag or an environment variable sets a parameter.
    pub(super) fn overrides(&self, param: &str) -> bool {
        let variable = format!(
            "{ENV_PREFIX}{}",
            param.replace('-', "_").to_ascii_uppercase()
        );
        self.flags.contains_key(param) || std::env::var_os(variable).is_some()
    }

    /// Returns the file's entry, unless a flag overrides it.
    fn entry(&self, name: &str) -> Option<&Entry> {
        self.entries
            .iter()
            .find(|entry| entry.flag == name && !self.flags.contains_key(name))
    }

    /// Returns the value if it comes from `origin`.
    pub(super) fn given_in(&self, origin: Origin, name: &str) -> Option<&str> {
        match origin {
            Origin::Flag => self.flag(name),
            Origin::File => self.entry(name).map(|entry| entry.value.as_str()),
        }
    }

    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.flag(name).or(self.given_in(Origin::File, name))
    }

    pub(crate) fn is(&self, name: &str, keyword: &str) -> bool {
        self.get(name)
            .is_some_and(|value| value.eq_ignore_ascii_case(keyword))
    }

    pub(super) fn uses_acl(&self) -> bool {
        self.is("auth", "ACL") || self.is("auth", "AclWithAad")
    }

    /// Returns the setting by which Garnet would discard what it writes to its AOF, if any.
    pub(super) fn null_device(&self) -> Option<&'static str> {
        if self.is_on("aof-null-device") {
            return Some("aof-null-device");
        }
        self.is("device-type", "Null").then_some("device-type")
    }

    /// Returns the value of a boolean, if it is given.
    pub(super) fn switch(&self, name: &str) -> Result<Option<bool>, SettingError> {
        match self.get(name).map(|value| yes_or_no(OsStr::new(value))) {
            None => Ok(None),
            Some(word) if word.is_empty() || word.eq_ignore_ascii_case("yes") => Ok(Some(true)),
            Some(word) if word.eq_ignore_ascii_case("no") => Ok(Some(false)),
            Some(_) => Err(self.error(name, "argument must be 'true' or 'false'")),
        }
    }

    pub(super) fn is_on(&self, name: &str) -> bool {
        matches!(self.switch(name), Ok(Some(true)))
    }

    /// Names a setting as the operator has written it.
    pub(super) fn subject(&self, name: &str) -> String {
        match self.entry(name).zip(self.path.as_ref()) {
            Some((entry, path)) => format!("{} in {}", entry.key, path.display()),
            None => format!("--{name}"),
        }
    }

    pub(crate) fn error(&self, name: &str, reason: impl ToString) -> SettingError {
        SettingError {
            origin: self.entry(name).map_or(Origin::Flag, |_| Origin::File),
            subject: self.subject(name),
            reason: reason.to_string(),
        }
    }
}
