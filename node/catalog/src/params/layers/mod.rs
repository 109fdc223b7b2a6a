//! Merges configuration sources in order of precedence: default < file < environment < flag.

use almandine_protocol::quoting;

use std::path::Path;

use crate::params::conf::{self, ConfError, Directive, Location};
use crate::params::directives::{self, AccountKind, DirectiveKind};
use crate::params::modules::ModuleLine;
use crate::params::{ParamError, Params, PasswordHash, Support, TABLE};
use crate::{CommandNames, Renames};

/// Prefix of configuration environment variables, as in `ALMANDINE_MAXMEMORY_POLICY`.
pub const ENV_PREFIX: &str = "ALMANDINE_";
/// Hint appended to errors about unknown or unsupported settings.
const REMOVE_HINT: &str = "remove this setting";

const ONLY_LZF: &str = "files are written with LZF, as with 'yes'";
const ALWAYS_STOPS: &str = "a primary attempts a switchover, and shuts down even if that fails";
/// Keywords that are accepted but not implemented: the parameter, the keyword, and what happens instead.
const APPROXIMATED: [(&str, &str, &str); 5] = [
    ("rdbcompression", "lz4", ONLY_LZF),
    ("rdbcompression", "zstd", ONLY_LZF),
    ("shutdown-on-sigint", "safe", ALWAYS_STOPS),
    ("shutdown-on-sigterm", "safe", ALWAYS_STOPS),
    (
        "cluster-slot-stats-enabled",
        "mem",
        "slots report CPU and network use, but not memory",
    ),
];

/// Builds the parameters by applying each configuration source over the previous ones.
#[derive(Debug)]
pub struct Layers {
    params: Params,
    /// Arguments of this layer's `save` directives. They accumulate within a layer and replace those of earlier layers.
    saves: Vec<Vec<u8>>,
    accounts: Vec<Account>,
    /// Index of the current layer.
    layer: usize,
    renames: Renames,
    warnings: Vec<String>,
}

/// A `user name rule...` or `role name rule...` directive, with unparsed rules.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Account {
    pub kind: AccountKind,
    /// The name, then the rules.
    pub words: Vec<Vec<u8>>,
    /// The config file location, or `None` for a flag or environment variable.
    pub location: Option<Location>,
    layer: usize,
}

/// An environment variable with an invalid value.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("environment variable {variable}: {reason}")]
pub struct EnvError {
    variable: String,
    reason: String,
}

impl Layers {
    /// Starts from the defaults. `commands` resolves the names used in `rename-command`.
    pub fn new(commands: CommandNames) -> Self {
        Layers {
            params: Params::from_table(),
            saves: Vec::new(),
            accounts: Vec::new(),
            layer: 0,
            renames: Renames::new(commands),
            warnings: Vec::new(),
        }
    }

    /// Replaces the default of a parameter. Call it before applying any source.
    ///
    /// # Errors
    /// Returns the reason if the value is rejected.
    pub fn change_default(&mut self, name: &'static str, words: &[&[u8]]) -> Result<(), String> {
        self.params.changed_defaults.push(name);
        self.set(name, words)
    }

    /// Selects Redis's defaults for files and acknowledgements.
    pub fn use_redis_defaults(&mut self) {
        self.params.has_redis_defaults = true;
    }

    /// Applies the config file at `path`.
    ///
    /// # Errors
    /// Fails if a file is unreadable or a line is invalid.
    pub fn file(&mut self, path: &Path) -> Result<(), ConfError> {
        self.directives(conf::read_file(path)?)
    }

    /// Applies configuration from standard input.
    ///
    /// # Errors
    /// See [`Layers::file`].
    pub fn stdin(&mut self) -> Result<(), ConfError> {
        self.directives(conf::read_stdin()?)
    }

    /// Applies the files that match `patterns`, in order.
    ///
    /// # Errors
    /// See [`Layers::file`].
    pub fn include(&mut self, patterns: &[&[u8]]) -> Result<(), ConfError> {
        let mut lines = Vec::new();
        for pattern in patterns {
            lines.extend_from_slice(b"include ");
            quoting::write_word(&mut lines, pattern);
            lines.push(b'\n');
        }
        self.directives(conf::directives(&lines)?)
    }

    /// Applies parsed directives as a new layer.
    ///
    /// # Errors
    /// Reports the first invalid line.
    pub fn directives(&mut self, directives: Vec<Directive>) -> Result<(), ConfError> {
        self.begin_layer();
        for Directive {
            location,
            name,
            words,
        } in directives
        {
            let name = String::from_utf8_lossy(&name).to_lowercase();
            let words: Vec<&[u8]> = words.iter().map(Vec::as_slice).collect();
            if let Err(reason) = self.set(&name, &words) {
                return Err(ConfError::Line(location, reason));
            }
            if let (Some(DirectiveKind::Account(_)), Some(account)) =
                (directives::find(&name), self.accounts.last_mut())
            {
                account.location = Some(location);
            }
        }
        Ok(())
    }

    /// Applies the variables that start with [`ENV_PREFIX`]. Values are split like config file lines. An unknown name
    /// is only a warning, because images and scripts use the prefix too.
    ///
    /// # Errors
    /// Reports the first invalid variable.
    pub fn environment(
        &mut self,
        variables: impl Iterator<Item = (String, String)>,
    ) -> Result<(), EnvError> {
        self.begin_layer();
        for (variable, value) in variables {
            let Some(name) = variable.strip_prefix(ENV_PREFIX) else {
                continue;
            };
            let name = name.to_lowercase().replace('_', "-");
            if is_service_link(&name, &value) {
                self.warnings.push(format!(
                    "Ignoring {variable}, which looks like a Kubernetes service link"
                ));
                continue;
            }
            if Params::find(name.as_bytes()).is_none() && directives::find(&name).is_none() {
                let hint = closest(&name).map(|known| format!("; did you mean '{known}'?"));
                self.warnings.push(format!(
                    "Ignoring {variable}, which is not a parameter{}",
                    hint.unwrap_or_default()
                ));
                continue;
            }
            let env_error = |reason| EnvError {
                variable: variable.clone(),
                reason,
            };
            let words = conf::split(value.as_bytes())
                .map_err(|_| env_error("Unbalanced quotes".to_owned()))?;
            let mut words: Vec<&[u8]> = words.iter().map(Vec::as_slice).collect();
            if words.is_empty() {
                words.push(b"");
            }
            self.set(&name, &words).map_err(env_error)?;
            if let Some((param, _)) = Params::find(name.as_bytes())
                && param.is_secret
                && !param.is_default(&self.params)
            {
                let secret = (param.name, PasswordHash::of(&param.get(&self.params)));
                self.params.environment_secrets.push(secret);
            }
        }
        Ok(())
    }

    /// Starts the layer of command-line flags.
    pub fn begin_flags(&mut self) {
        self.begin_layer();
    }

    fn begin_layer(&mut self) {
        self.saves.clear();
        self.layer += 1;
    }

    /// Applies one flag. `name` excludes the leading dashes.
    ///
    /// # Errors
    /// Returns the reason if the flag is rejected.
    pub fn flag(&mut self, name: &str, words: &[&[u8]]) -> Result<(), String> {
        self.set(name, words)
    }

    /// Returns the accumulated `rename-command` directives.
    pub fn renames(&self) -> &Renames {
        &self.renames
    }

    /// Returns the declared users and roles, in order.
    pub fn accounts(&self) -> &[Account] {
        &self.accounts
    }

    /// Returns the merged parameters and the warnings to log.
    ///
    /// # Errors
    /// Fails if parameters conflict.
    pub fn finish(mut self) -> Result<(Params, Vec<String>), ParamError> {
        self.params.derive_defaults();
        self.params.resolve()?;
        for (name, reason) in self.params.without_effect() {
            self.warnings
                .push(format!("'{name}' has no effect: {reason}"));
        }
        Ok((self.params, self.warnings))
    }

    fn set(&mut self, name: &str, words: &[&[u8]]) -> Result<(), String> {
        let Some((param, _)) = Params::find(name.as_bytes()) else {
            return match directives::find(name) {
                Some(directive) => self.apply_directive(name, directive, words),
                None => Err(unknown_parameter(name)),
            };
        };
        let unquoted = match words {
            // Like Redis, split a lone value once more, so that `--save "''"` means no save points.
            [word] if param.is_multi_word() => conf::split(word).unwrap_or_default(),
            _ => Vec::new(),
        };
        let unquoted = Vec::from_iter(unquoted.iter().map(Vec::as_slice));
        let words = match unquoted.is_empty() {
            true => words,
            false => unquoted.as_slice(),
        };
        self.warn_of_approximations(param.name, words);
        let result = if param.name == "save" && words != [b""] {
            let is_space = |byte: &u8| *byte == b' ';
            let split = words.iter().flat_map(|word| word.split(is_space));
            self.saves.extend(split.map(<[u8]>::to_vec));
            let all: Vec<&[u8]> = self.saves.iter().map(Vec::as_slice).collect();
            param.set(&mut self.params, &all)
        } else {
            if param.name == "save" {
                self.saves.clear();
            }
            param.set(&mut self.params, words)
        };
        if result.is_ok() && ["requirepass", "requirepass-sha256"].contains(&param.name) {
            self.override_default_password();
        }
        result.map_err(|error| match param.support {
            Support::Refused(reason) if error == ParamError::new(reason) => {
                format!("{reason}; {REMOVE_HINT}")
            }
            _ if words.iter().skip(1).any(|it| it.starts_with(b"#")) => {
                format!("{error}; put comments on separate lines")
            }
            _ if error.to_string().contains("must be a memory") => {
                format!("{error}; write a whole number with the unit kb, mb or gb, such as 1536mb")
            }
            _ => error.to_string(),
        })
    }

    fn warn_of_approximations(&mut self, name: &str, words: &[&[u8]]) {
        for (_, keyword, instead) in APPROXIMATED.iter().filter(|it| it.0 == name) {
            let mut words = words.iter().flat_map(|it| it.split(|byte| *byte == b' '));
            if words.any(|word| word.eq_ignore_ascii_case(keyword.as_bytes())) {
                self.warnings
                    .push(format!("'{name} {keyword}' is not implemented: {instead}"));
            }
        }
    }

    /// Makes this layer's `requirepass` override the passwords in any `user default` directive from an earlier layer.
    fn override_default_password(&mut self) {
        let rules = match self.params.default_password() {
            Some(hash) => ["resetpass".to_owned(), format!("#{hash}")],
            None => ["resetpass".to_owned(), "nopass".to_owned()],
        };
        let layer = self.layer;
        let is_default = |account: &&mut Account| {
            account.kind == AccountKind::User && account.words[0] == b"default"
        };
        let earlier = self.accounts.iter_mut().filter(is_default);
        for account in earlier.filter(|account| account.layer < layer) {
            account.words.extend(rules.clone().map(String::into_bytes));
        }
    }

    /// Declares a user or role. A later layer may redefine it, but a duplicate within one layer is an error.
    fn add_account(&mut self, kind: AccountKind, words: &[&[u8]]) -> Result<(), String> {
        let Some(name) = words.first() else {
            return Err(ParamError::UNKNOWN.to_string());
        };
        let is_same = |account: &Account| account.kind == kind && account.words[0] == *name;
        let word = kind.keyword();
        if let Some(known) = self.accounts.iter().find(|account| is_same(account)) {
            if known.layer == self.layer {
                return Err(format!(
                    "Error in {word} declaration '{}': Duplicate {word} found; declare it only once",
                    name.escape_ascii()
                ));
            }
            self.accounts.retain(|account| !is_same(account));
        }
        self.accounts.push(Account {
            kind,
            words: words.iter().map(|word| word.to_vec()).collect(),
            location: None,
            layer: self.layer,
        });
        Ok(())
    }

    fn apply_directive(
        &mut self,
        name: &str,
        directive: DirectiveKind,
        words: &[&[u8]],
    ) -> Result<(), String> {
        let reason = match (directive, words) {
            (DirectiveKind::Include, paths) => {
                return self.include(paths).map_err(|error| error.to_string());
            }
            (DirectiveKind::RenameCommand, [command, new]) => {
                return self.renames.add(command, new);
            }
            (DirectiveKind::RenameCommand, _) => return Err(ParamError::WORD_COUNT.to_string()),
            (DirectiveKind::Account(kind), words) => return self.add_account(kind, words),
            (DirectiveKind::LoadModule, words) => {
                let ModuleLine { settings, reason } = ModuleLine::parse(words)?;
                for (param, value) in &settings {
                    self.set(param, &[value])
                        .map_err(|error| format!("{param}: {error}"))?;
                }
                if !settings.is_empty() {
                    let params = Vec::from_iter(settings.iter().map(|it| it.0)).join("', '");
                    self.warnings.push(format!(
                        "'{name}' sets '{params}', and has no other effect: {reason}"
                    ));
                    return Ok(());
                }
                reason
            }
            (DirectiveKind::Ignored(reason), _) => reason.to_owned(),
            (DirectiveKind::Refused(reason), _) => return Err(reason.to_owned()),
        };
        self.warnings
            .push(format!("'{name}' has no effect: {reason}"));
        Ok(())
    }
}

/// Recognizes the variables that Kubernetes injects for a Service named `almandine`, which share our prefix.
fn is_service_link(name: &str, value: &str) -> bool {
    name.starts_with("service-")
        || name.starts_with("port-")
        || (name == "port" && (value.starts_with("tcp://") || value.starts_with("udp://")))
}

/// Formats the error for an unknown parameter, with a suggested fix.
fn unknown_parameter(name: &str) -> String {
    let non_ascii = name.chars().find(|character| !character.is_ascii());
    match (non_ascii, closest(name)) {
        (Some(non_ascii), _) => format!(
            "{}; the name contains the non-ASCII character U+{:04X}, so retype the line",
            ParamError::UNKNOWN,
            u32::from(non_ascii)
        ),
        (None, _) if name.contains('=') => format!(
            "{}; separate the name and the value with a space, not '='",
            ParamError::UNKNOWN
        ),
        (None, Some(known)) => format!("{}; did you mean '{known}'?", ParamError::UNKNOWN),
        (None, None) => format!(
            "{}; {REMOVE_HINT} (--help-all lists all parameters)",
            ParamError::UNKNOWN
        ),
    }
}

/// Returns the parameter name closest to a misspelled one, if any is close enough.
pub fn closest(name: &str) -> Option<&'static str> {
    let names = TABLE.iter().flat_map(|param| param.names());
    names
        .map(|known| (distance(name, known), known))
        .filter(|(distance, known)| *distance <= 1 + known.len() / 6)
        .min()
        .map(|(_, known)| known)
}

/// Returns the edit distance, counting an adjacent transposition as one edit.
fn distance(left: &str, right: &str) -> usize {
    let (left, right) = (left.as_bytes(), right.as_bytes());
    if left.len().abs_diff(right.len()) > 4 {
        return usize::MAX;
    }
    let mut rows = vec![vec![0; right.len() + 1]; left.len() + 1];
    for i in 0..=left.len() {
        for j in 0..=right.len() {
            rows[i][j] = if i == 0 || j == 0 {
                i + j
            } else {
                let replaced = rows[i - 1][j - 1] + usize::from(left[i - 1] != right[j - 1]);
                let mut best = replaced.min(rows[i - 1][j] + 1).min(rows[i][j - 1] + 1);
                if i > 1 && j > 1 && left[i - 1] == right[j - 2] && left[i - 2] == right[j - 1] {
                    best = best.min(rows[i - 2][j - 2] + 1);
                }
                best
            };
        }
    }
    rows[left.len()][right.len()]
}

#[cfg(test)]
mod tests;
