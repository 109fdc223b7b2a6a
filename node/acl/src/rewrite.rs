//! Writes the users and the default user's password to the config file, for CONFIG REWRITE.

use std::io;
use std::path::Path;

use almandine_catalog::CommandIndex;
use almandine_catalog::params::directives::AccountKind;
use almandine_catalog::params::rewrite::{self, AccountLine};
use almandine_catalog::params::{Params, PasswordHash};
use almandine_protocol::quoting;

use super::file::{add, defines_default_user, matches_requirepass};
use super::{AclSnapshot, DEFAULT_USER, Defaults, RuleFormat};

/// Rewrites the config file, including the users unless `aclfile` is set.
///
/// # Errors
/// See [`rewrite::rewrite`].
pub fn rewrite_configuration(
    path: &Path,
    params: &Params,
    commands: &'static CommandIndex,
    acl: &AclSnapshot,
    scope: rewrite::RewriteScope,
) -> io::Result<()> {
    let params = with_current_passwords(params, acl);
    let uses_aclfile = !params.aclfile.is_empty();
    let lines: Vec<Vec<u8>> = match uses_aclfile {
        true => Vec::new(),
        false => acl.lines(RuleFormat::File).collect(),
    };
    let implied = AclSnapshot::new(&params, commands);
    let implied = implied
        .user(DEFAULT_USER)
        .map(|user| user.line(RuleFormat::File));
    let account_lines = lines.iter().map(|line| AccountLine {
        line: quoted(line),
        is_implied: Some(line) == implied.as_ref(),
    });
    let accounts = rewrite::Accounts {
        entries: account_lines.collect(),
        find: &|words| {
            let canonical = canonical_line(acl, &params, commands, words)?;
            lines.iter().position(|line| *line == canonical)
        },
    };
    rewrite::rewrite(path, &params, &accounts, scope)
}

/// Returns `params` without the passwords that a command has taken from the default user.
pub fn with_current_passwords(params: &Params, acl: &AclSnapshot) -> Params {
    let (mut current, empty) = (params.clone(), Params::default());
    let passwords = acl.user(DEFAULT_USER).map(|it| it.passwords());
    let accepted = PasswordHash::of(params.requirepass_accepted.as_bytes());
    if passwords.is_none_or(|it| !it.contains(&accepted)) {
        current.requirepass_accepted = empty.requirepass_accepted;
    }
    if !matches_requirepass(acl, params) {
        current.requirepass = empty.requirepass;
        current.requirepass_sha256 = empty.requirepass_sha256;
    }
    // A member may know only the hash of a password that was set on another. With an ACL file, nothing else would store it.
    // Without one, a `user` line would, but that conflicts with the next `requirepass` that an operator enters.
    if let Some(first) = passwords.and_then(|it| it.first())
        && params.runs_raft()
        && current.default_password().is_none()
        && (params.aclfile.is_empty() || !defines_default_user(params))
    {
        let hash = first.to_string();
        let is_set = current.set("requirepass-sha256", &[hash.as_bytes()]);
        is_set.expect("a hash is a valid value");
    }
    current
}

/// Quotes the words of `line` for the config file.
fn quoted(line: &[u8]) -> Vec<u8> {
    let mut text = Vec::new();
    for (number, word) in line.split(|byte| *byte == b' ').enumerate() {
        if number > 0 {
            text.push(b' ');
        }
        quoting::write_word(&mut text, word);
    }
    text
}

/// Returns the canonical form of a `user` or `role` directive.
fn canonical_line(
    acl: &AclSnapshot,
    params: &Params,
    commands: &'static CommandIndex,
    words: &[Vec<u8>],
) -> Option<Vec<u8>> {
    let (word, words) = words.split_first()?;
    let (name, defaults) = (words.first()?, Defaults::from_params(params, commands));
    if word.eq_ignore_ascii_case(b"role") {
        let mut scratch = AclSnapshot::new(params, commands);
        add(&mut scratch, AccountKind::Role, words, defaults).ok()?;
        return scratch.role(name).map(|role| role.line(RuleFormat::File));
    }
    // Start from the current ACL so that role references resolve.
    let mut acl = acl.clone();
    add(&mut acl, AccountKind::User, words, defaults).ok()?;
    acl.user(name).map(|user| user.line(RuleFormat::File))
}
