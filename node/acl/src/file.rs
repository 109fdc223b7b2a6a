//! Loads users from an ACL file or the config file, and saves the ACL file. A file with any error changes nothing.

use std::collections::BTreeSet;
use std::fmt::Write;
use std::path::Path;
use std::{fs, io};

use almandine_catalog::CommandIndex;
use almandine_catalog::params::conf::{self, ConfError, Location};
use almandine_catalog::params::directives::AccountKind;
use almandine_catalog::params::layers::Account;
use almandine_catalog::params::rewrite;
use almandine_catalog::params::{Params, sha256_hex, text};

use super::rules::{join_selectors, redact_passwords};
use super::selector::RuleFormat;
use super::snapshot::{AclSnapshot, ChangeError};
use super::{DEFAULT_USER, Defaults, RuleError};

/// Loads the users at startup. Also returns a warning for the operator, if any.
///
/// # Errors
/// Returns a message for the operator if the definitions are invalid.
pub fn load_at_startup(
    params: &Params,
    commands: &'static CommandIndex,
    accounts: &[Account],
) -> Result<(AclSnapshot, Option<String>), String> {
    if params.aclfile.is_empty() {
        return from_config(params, commands, accounts).map(|acl| (acl, None));
    }
    if !accounts.is_empty() {
        return Err(
            "users are defined in the configuration and aclfile is also set: define all users in one of the two"
                .to_owned(),
        );
    }
    let acl =
        read(params, commands).map_err(|errors| format!("cannot load the ACL file: {errors}"))?;
    let warning = (!matches_requirepass(&acl, params)).then(|| {
        "Ignoring requirepass: the ACL file sets different credentials for the default user"
            .to_owned()
    });
    Ok((acl, warning.or_else(|| warn_of_no_break_space(params))))
}

/// The password file overrides a hash in a file or in the Raft log, which a rotation makes obsolete.
pub fn apply_password_file(acl: &mut AclSnapshot, params: &Params) {
    if !params.requirepass_file.is_empty() {
        acl.set_default_password(params);
    }
}

/// Returns whether `requirepass` is unset or is one of the default user's passwords.
pub(super) fn matches_requirepass(acl: &AclSnapshot, params: &Params) -> bool {
    params.default_password().is_none_or(|password| {
        let user = acl.user(DEFAULT_USER);
        user.is_some_and(|user| !user.is_nopass && user.accepts_password(&password))
    })
}

/// Builds the ACL from `user` and `role` directives.
fn from_config(
    params: &Params,
    commands: &'static CommandIndex,
    accounts: &[Account],
) -> Result<AclSnapshot, String> {
    let (mut acl, defaults) = (
        AclSnapshot::new(params, commands),
        Defaults::from_params(params, commands),
    );
    for kind in [AccountKind::Role, AccountKind::User] {
        for account in accounts.iter().filter(|account| account.kind == kind) {
            let added = add(&mut acl, kind, &account.words, defaults);
            added.map_err(|reason| error_at_line(account, &reason))?;
        }
    }
    apply_password_file(&mut acl, params);
    let is_default =
        |account: &&Account| account.kind == AccountKind::User && account.words[0] == DEFAULT_USER;
    match accounts.iter().find(is_default) {
        Some(account) if !matches_requirepass(&acl, params) => Err(error_at_line(
            account,
            "the user directive and requirepass set different passwords for the default user: remove one of them",
        )),
        _ => Ok(acl),
    }
}

pub(super) fn add(
    acl: &mut AclSnapshot,
    kind: AccountKind,
    words: &[Vec<u8>],
    defaults: Defaults,
) -> Result<(), String> {
    let rules = words[1..].iter().map(Vec::as_slice);
    let added = match kind {
        AccountKind::Role => acl.set_role(&words[0], rules, defaults),
        AccountKind::User => {
            acl.discard_user(&words[0]);
            acl.set_user(&words[0], rules, defaults)
        }
    };
    added.map_err(|error| {
        let (token, reason) = match error {
            ChangeError::Name(reason) => (words[0].clone(), reason.to_owned()),
            ChangeError::UnclosedSelector(word) => (word, "Unmatched parenthesis".to_owned()),
            ChangeError::Rule(rule, error) => (rule, error.to_string()),
        };
        let (word, token) = (kind.keyword(), token.escape_ascii());
        format!("Error in {word} declaration '{token}': {reason}")
    })
}

/// Formats an error with its config line, with passwords redacted.
fn error_at_line(account: &Account, reason: &str) -> String {
    let Some(location) = &account.location else {
        return format!("--{}: {reason}", account.kind.keyword());
    };
    let (mut words, mut reason) = (
        Vec::from_iter(account.words.iter().map(|word| redact_passwords(word))),
        reason.to_owned(),
    );
    // A rejected word without any sign is most likely a password that lacks its `>`.
    for word in words
        .iter_mut()
        .skip(1)
        .filter(|it| it.first().is_some_and(u8::is_ascii_alphanumeric))
    {
        let quoted = format!("'{}'", String::from_utf8_lossy(word));
        if reason.contains(&quoted) && reason.ends_with("Syntax error") {
            reason = reason.replace(&quoted, "'(redacted)'") + "; a password starts with '>'";
            *word = b"(redacted)".to_vec();
        }
    }
    let text: Vec<Vec<u8>> = [account.kind.keyword().into()]
        .into_iter()
        .chain(words)
        .collect();
    let location = Location {
        text: text.join(&b' '),
        ..location.clone()
    };
    ConfError::Line(location, reason).to_string()
}

/// Reads `aclfile`. The result has only the users in the file, plus a default user based on `requirepass` if the file
/// does not define one.
///
/// # Errors
/// Returns all errors in the file, worded as in Redis.
pub fn read(params: &Params, commands: &'static CommandIndex) -> Result<AclSnapshot, String> {
    let name = &params.aclfile;
    let bytes = conf::read_bytes(Path::new(name)).map_err(|error| {
        let error = error.to_string();
        let reason = error.split(" (os error").next().unwrap_or_default();
        format!("Error loading ACLs, opening file '{name}': {reason}")
    })?;
    read_text(params, commands, &bytes)
}

/// Returns whether `aclfile` has a line for the default user.
pub fn defines_default_user(params: &Params) -> bool {
    let bytes = conf::read_bytes(Path::new(&params.aclfile)).unwrap_or_default();
    let is_default = |line: &[u8]| {
        let words = line.split(u8::is_ascii_whitespace);
        let words = words.filter(|it| !it.is_empty());
        words.take(2).eq([b"user".as_slice(), DEFAULT_USER])
    };
    text::decoded(&bytes).is_ok_and(|it| text::lines(&it).any(is_default))
}

/// Returns a hash of the contents of `aclfile`, or `None` if there is none or it cannot be read.
pub fn fingerprint(params: &Params) -> Option<String> {
    let name = Some(&params.aclfile).filter(|it| !it.is_empty())?;
    Some(sha256_hex(&conf::read_bytes(Path::new(name)).ok()?))
}

/// Parses the contents of an ACL file.
///
/// # Errors
/// See [`read`].
pub fn read_text(
    params: &Params,
    commands: &'static CommandIndex,
    bytes: &[u8],
) -> Result<AclSnapshot, String> {
    let mut reader = FileReader {
        name: &params.aclfile,
        acl: AclSnapshot::new(params, commands),
        defaults: Defaults::from_params(params, commands),
        errors: Vec::new(),
    };
    match text::decoded(bytes) {
        Ok(text) => reader.read(&text),
        Err(error) => reader.add_error(error.line().0, &format!(": {error}")),
    }
    if reader.errors.is_empty() {
        apply_password_file(&mut reader.acl, params);
        return Ok(reader.acl);
    }
    reader.errors.sort_by_key(|(line, _)| *line);
    let mut message: String = reader.errors.into_iter().map(|(_, error)| error).collect();
    message.push_str(
        "WARNING: ACL errors detected, no change to the previously active ACL rules was performed",
    );
    Err(message)
}

struct FileReader<'a> {
    name: &'a str,
    acl: AclSnapshot,
    defaults: Defaults,
    /// Line number and message of each error.
    errors: Vec<(usize, String)>,
}

impl FileReader<'_> {
    fn read(&mut self, text: &[u8]) {
        let is_blank = |byte: &u8| byte.is_ascii_whitespace() || *byte == 0x0b;
        let words = |line| {
            let words = <[u8]>::split(line, is_blank).filter(|word| !word.is_empty());
            words.collect::<Vec<&[u8]>>()
        };
        let lines: Vec<(usize, Vec<&[u8]>)> = (1..).zip(text::lines(text).map(words)).collect();
        let mut seen = BTreeSet::new();
        // Load roles first: a user may refer to a role defined later in the file.
        for kind in [AccountKind::Role, AccountKind::User] {
            for (number, words) in &lines {
                match words.as_slice() {
                    [word, name, rules @ ..] if *word == kind.keyword().as_bytes() => {
                        if !seen.insert((kind.keyword(), *name)) {
                            let (word, name) = (kind.keyword(), name.escape_ascii());
                            let text = format!(
                                "WARNING: Duplicate {word} '{name}' found on line {number}. "
                            );
                            self.errors.push((*number, text));
                            continue;
                        }
                        self.load_account(*number, kind, name, rules);
                    }
                    [] | [[b'#', ..], ..] | [b"role" | b"user", _, ..] => {}
                    [b"role"] if kind == AccountKind::Role => {
                        self.add_error(*number, " requires a role name");
                    }
                    [b"role"] => {}
                    _ if kind == AccountKind::User => self.add_error(
                        *number,
                        " should start with user keyword followed by the username",
                    ),
                    _ => {}
                }
            }
        }
    }

    /// Loads one user or role. Reports every unknown command, but only the first error of any other kind, since it may
    /// cause the later ones.
    fn load_account(&mut self, number: usize, kind: AccountKind, name: &[u8], rules: &[&[u8]]) {
        let Ok(rules) = join_selectors(rules.iter().copied()) else {
            return self.add_error(number, ": Unmatched parenthesis in selector definition");
        };
        if kind == AccountKind::User {
            self.acl.discard_user(name);
        }
        let all = rules.iter().map(Vec::as_slice);
        if self.set(kind, name, all).is_ok() {
            return;
        }
        self.defaults.implicit_access = false;
        let mut has_other_error = false;
        // Apply the rules one at a time to find the errors; the empty first rule checks the name. The partial changes
        // are harmless, because the caller discards the ACL after any error.
        for (position, rule) in std::iter::once(&Vec::new()).chain(&rules).enumerate() {
            match self.set(kind, name, std::iter::once(rule.as_slice())) {
                Ok(()) => {}
                Err(ChangeError::Rule(rule, RuleError::Unknown)) => {
                    let (rule, error) = (rule.escape_ascii(), RuleError::Unknown);
                    self.add_error(
                        number,
                        &format!(": Error in applying operation '{rule}': {error}"),
                    );
                }
                Err(ChangeError::Name(reason)) => {
                    let (word, name) = (kind.keyword(), name.escape_ascii());
                    return self
                        .add_error(number, &format!(": invalid {word} name '{name}': {reason}"));
                }
                Err(_) if has_other_error => {}
                Err(ChangeError::Rule(_, error)) => {
                    has_other_error = true;
                    self.add_error(number, &format!(": {error}"));
                    if let Some(hint) = hint(rule, &error) {
                        self.add_error(number, &format!(": in rule {position}, {hint}"));
                    }
                }
                Err(ChangeError::UnclosedSelector(_)) => {
                    has_other_error = true;
                    self.add_error(number, ": Unmatched parenthesis in selector definition");
                }
            }
        }
    }

    fn set<'r>(
        &mut self,
        kind: AccountKind,
        name: &[u8],
        rules: impl Iterator<Item = &'r [u8]>,
    ) -> Result<(), ChangeError> {
        match kind {
            AccountKind::Role => self.acl.set_role(name, rules, self.defaults),
            AccountKind::User => self.acl.set_user(name, rules, self.defaults),
        }
    }

    fn add_error(&mut self, number: usize, reason: &str) {
        let mut text = String::new();
        // Writing to a String cannot fail.
        let _ = write!(text, "{}:{number}{reason}. ", self.name);
        self.errors.push((number, text));
    }
}

/// Guesses the mistake in a rule without quoting it, because it may be a password.
fn hint(rule: &[u8], error: &RuleError) -> Option<&'static str> {
    Some(match rule {
        [b'#', rest @ ..] if rest.is_empty() || !rest.iter().all(u8::is_ascii_hexdigit) => {
            "put comments on separate lines"
        }
        _ if !matches!(error, RuleError::Syntax) => return None,
        [b'@', ..] => "a category starts with '+@' or '-@'",
        [b'"' | b'\'', ..] => {
            "this file has no quoting, so give a password with spaces as '#' and its SHA-256"
        }
        _ => "a password starts with '>'",
    })
}

/// Returns a warning for a no-break space in `aclfile`. It is valid, but usually comes from a pasted web page.
pub fn warn_of_no_break_space(params: &Params) -> Option<String> {
    let bytes = conf::read_bytes(Path::new(&params.aclfile)).ok()?;
    let text = text::decoded(&bytes).ok()?;
    let index = String::from_utf8_lossy(&text)
        .lines()
        .position(|it| !it.starts_with('#') && it.contains('\u{a0}'))?;
    Some(format!(
        "{}:{}: a no-break space (U+00A0) does not separate rules",
        params.aclfile,
        index + 1
    ))
}

/// Writes `aclfile` atomically: a crash leaves either the old file or the complete new one.
///
/// # Errors
/// Fails if the temporary file cannot be written or the existing file is read-only.
pub fn save(params: &Params, acl: &AclSnapshot) -> io::Result<()> {
    let lines = acl.lines(RuleFormat::File).flat_map(|mut line| {
        line.push(b'\n');
        line
    });
    let path = Path::new(&params.aclfile);
    let path = path.canonicalize().unwrap_or_else(|_| path.to_path_buf());
    // The atomic rename would replace even a read-only file, so check for that first.
    if fs::metadata(&path).is_ok_and(|file| file.permissions().readonly()) {
        return Err(io::ErrorKind::PermissionDenied.into());
    }
    rewrite::save(&path, &Vec::from_iter(lines))
}

#[cfg(test)]
mod tests {
    use super::*;
    use almandine_engine::commands::table;

    fn params(values: &[(&str, &str)]) -> Params {
        let mut params = Params::default();
        for (name, value) in values {
            params.set(name, &[value.as_bytes()]).unwrap();
        }
        params
    }

    fn read(text: &str) -> Result<Vec<String>, String> {
        let acl = read_text(
            &params(&[("aclfile", "u.acl")]),
            table::index(),
            text.as_bytes(),
        )?;
        let lines = acl.lines(RuleFormat::File);
        Ok(lines
            .map(|line| String::from_utf8_lossy(&line).into_owned())
            .collect())
    }

    #[test]
    fn accepts_bom_crlf_tabs_and_comments() {
        let text = "\u{feff}# a comment\r\n\r\n\tuser bob\ton  nopass ~a*\r\nuser eve off role=r\r\nrole r +get";
        let lines = read(text).unwrap();
        assert_eq!(
            lines,
            [
                "role r resetchannels -@all +get",
                "user bob on nopass sanitize-payload ~a* resetchannels -@all",
                "user default on nopass sanitize-payload ~* &* +@all",
                "user eve off sanitize-payload role=r resetchannels -@all"
            ]
        );
    }

    #[test]
    fn reports_all_errors_with_line_numbers() {
        for (text, error) in [
            (
                "user a +x >p <q +y zz",
                "u.acl:1: Error in applying operation '+x': Unknown command or category name in ACL. \
              u.acl:1: The password you are trying to remove from the user does not exist. \
              u.acl:1: Error in applying operation '+y': Unknown command or category name in ACL. ",
            ),
            (
                "user a\nuser a",
                "WARNING: Duplicate user 'a' found on line 2. ",
            ),
            (
                "role a\nrole a",
                "WARNING: Duplicate role 'a' found on line 2. ",
            ),
            (
                "user a (+get",
                "u.acl:1: Unmatched parenthesis in selector definition. ",
            ),
            ("user a role=b", "u.acl:1: The role does not exist. "),
            ("role", "u.acl:1 requires a role name. "),
            ("role r >x", "u.acl:1: Syntax error. "),
            (
                "role a,b",
                "u.acl:1: invalid role name 'a,b': Role names can't contain commas. ",
            ),
            (
                "\nusr a\nuser",
                "u.acl:2 should start with user keyword followed by the username. \
              u.acl:3 should start with user keyword followed by the username. ",
            ),
            ("user a\0", "u.acl:1: At column 7: unexpected NUL byte"),
        ] {
            let message = read(text).expect_err(text);
            assert!(message.starts_with(error), "{text}: {message}");
            assert!(
                message.ends_with("no change to the previously active ACL rules was performed")
            );
        }
    }

    #[test]
    fn requirepass_applies_unless_file_defines_default_user() {
        let params = params(&[("requirepass", "secret")]);
        assert!(
            !read_text(&params, table::index(), b"user bob on")
                .unwrap()
                .allows_anonymous()
        );
        assert!(
            read_text(&params, table::index(), b"user default on nopass")
                .unwrap()
                .allows_anonymous()
        );
    }

    #[test]
    fn config_errors_redact_passwords() {
        let load = |text: &str| {
            let mut layers = almandine_catalog::params::layers::Layers::new(table::named);
            let lines = conf::directives(text.as_bytes()).unwrap();
            layers.directives(lines).unwrap();
            let accounts = layers.accounts().to_vec();
            let (params, _) = layers.finish().unwrap();
            load_at_startup(&params, table::index(), &accounts).map(|(acl, _)| acl)
        };
        for (text, location, reason) in [
            (
                "user bob on >secret +x",
                "'user bob on >(redacted) +x'",
                "'+x': Unknown command",
            ),
            (
                "user bob (+get",
                "'user bob (+get'",
                "Unmatched parenthesis",
            ),
            (
                "user default on nopass\nrequirepass x",
                "'user default on nopass'",
                "set different passwords",
            ),
            (
                "user default on >y\nrequirepass x",
                "'user default on >(redacted)'",
                "set different passwords",
            ),
            (
                "aclfile x\nuser a on",
                "",
                "define all users in one of the two",
            ),
        ] {
            let error = load(text).expect_err(text);
            assert!(
                error.contains(location) && error.contains(reason),
                "{error}"
            );
            assert!(!error.contains("secret"), "{error}");
        }
        let acl =
            load("user bob on role=r\nrole r +get\nrequirepass x\nuser default on >x ~* +@all")
                .unwrap();
        assert!(!acl.allows_anonymous() && acl.authenticate(DEFAULT_USER, b"x").is_some());
    }
}
