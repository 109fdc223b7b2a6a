//! Masks the secrets in the command line, which every user of the host can read in the process list.
//!
//! The rules apply to the words before any parser sees them, so one set serves the node, its Garnet flags, the subcommands
//! and `redis-cli`. They would rather mask too much. All else stays, so that `pgrep -f` still finds a process.

use std::ffi::OsString;

use almandine_catalog::params::{Params, TABLE};
use almandine_platform::process::overwrite_command_line;

use crate::print_error;

const MASK: u8 = b'*';

/// Returns the program's name and its arguments, and masks their secrets in the process list. [`std::env::args_os`] returns
/// the masked words afterwards. Call it before starting a thread.
pub(crate) fn take_command_line() -> Vec<OsString> {
    let command_line = Vec::from_iter(std::env::args_os());
    let words = Vec::from_iter(command_line.iter().map(|it| it.as_encoded_bytes()));
    let shown = masked(&words);
    if shown != words
        && let Err(error) = overwrite_command_line(&shown)
    {
        print_error(&format!(
            "The process list shows the secrets among the arguments: {error}"
        ));
    }
    command_line
}

fn masked(command_line: &[&[u8]]) -> Vec<Vec<u8>> {
    let mut shown = Vec::from_iter(command_line.iter().map(|word| word.to_vec()));
    for (index, word) in command_line.iter().enumerate().skip(1) {
        let (flag, value) = split_flag(word);
        let secret_words = secret_words_after(flag);
        if let Some(value) = value
            && (secret_words > 0 || has_quoted_secrets(flag, value))
        {
            shown[index][word.len() - value.len()..].fill(MASK);
        }
        let following = secret_words.saturating_sub(usize::from(value.is_some()));
        for next in shown.iter_mut().skip(index + 1).take(following) {
            next.fill(MASK);
        }
        // The ACL rules that add or remove a password or a hash.
        if let [b'>' | b'<' | b'#' | b'!', ..] = word {
            shown[index][1..].fill(MASK);
        }
        mask_url(word, &mut shown[index]);
    }
    shown
}

/// Splits a word such as `--flag=value`, `--flag value`, `NAME value` or `-aVALUE`.
fn split_flag(word: &[u8]) -> (&[u8], Option<&[u8]>) {
    match word {
        [b'-', rest @ ..] if !rest.starts_with(b"-") => {
            // Other short flags may come first, as in `-ca`.
            let mut letters = rest.iter().take_while(|it| it.is_ascii_alphanumeric());
            match letters.position(|letter| *letter == b'a') {
                Some(at) => (b"-a", Some(&rest[at + 1..]).filter(|it| !it.is_empty())),
                None => (word, None),
            }
        }
        _ => {
            let is_separator = |byte: &u8| *byte == b'=' || byte.is_ascii_whitespace();
            let mut parts = word.splitn(2, is_separator);
            (parts.next().unwrap_or(word), parts.next())
        }
    }
}

/// Returns how many secret values follow a flag, or a word in a command or in the arguments of a module.
fn secret_words_after(word: &[u8]) -> usize {
    let word = String::from_utf8_lossy(word).to_ascii_lowercase();
    let is_secret_flag = |name| {
        let mut secrets = TABLE.iter().filter(|param| param.is_secret);
        secrets.any(|param| param.flags.contains(&name))
    };
    match word.as_str() {
        // A command's new name serves as a password.
        "auth" | "auth2" | "--rename-command" => 2,
        // The last is Garnet's connection string for Azure.
        "-a" | "--pass" | "--storage-string" => 1,
        _ => {
            let flag = word.strip_prefix("--");
            let name = flag.unwrap_or(&word);
            let is_secret = Params::find(name.as_bytes()).is_some_and(|it| it.0.is_secret)
                || flag.is_some_and(is_secret_flag)
                || name.ends_with("-password")
                || name.ends_with("_password");
            usize::from(is_secret)
        }
    }
}

/// Returns whether one argument holds a whole directive, in which quotes and escapes may disguise a secret.
fn has_quoted_secrets(flag: &[u8], value: &[u8]) -> bool {
    let directives: [&[u8]; 3] = [b"--user", b"--loadmodule", b"--loadmodule-ex"];
    directives.iter().any(|it| it.eq_ignore_ascii_case(flag))
        && value.iter().any(u8::is_ascii_whitespace)
}

/// Masks the login of a URL in `word`, and its query, which may hold a signature.
fn mask_url(word: &[u8], shown: &mut [u8]) {
    let Some(scheme_end) = word.windows(3).position(|it| it == b"://") else {
        return;
    };
    let (rest, shown) = (&word[scheme_end + 3..], &mut shown[scheme_end + 3..]);
    let login_end = rest.iter().rposition(|byte| *byte == b'@').unwrap_or(0);
    shown[..login_end].fill(MASK);
    if let Some(mark) = rest.iter().position(|byte| *byte == b'?') {
        shown[mark + 1..].fill(MASK);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Spaces separate the arguments in `line`, and `·` is a space within one.
    fn shown(line: &str) -> String {
        let words = ["almandine"].into_iter().chain(line.split(' '));
        let words = Vec::from_iter(words.map(|word| word.replace('·', " ")));
        let words = masked(&Vec::from_iter(words.iter().map(String::as_bytes)));
        let text = |word: &Vec<u8>| String::from_utf8_lossy(word).replace(' ', "·");
        Vec::from_iter(words[1..].iter().map(text)).join(" ")
    }

    #[test]
    fn every_secret_parameter_is_masked_in_every_spelling() {
        for param in TABLE.iter().filter(|param| param.is_secret) {
            let names = param.names().chain(param.flags.iter().copied());
            for name in names.flat_map(|it| [it.to_owned(), it.to_uppercase()]) {
                for separator in [" ", "=", "·"] {
                    let line = |value| format!("--{name}{separator}{value} --port 7000");
                    assert_eq!(shown(&line("--pw")), line("****"));
                }
            }
        }
    }

    #[test]
    fn rules_urls_and_the_flags_of_tools_are_masked() {
        for line in [
            "--user bob on >XX <XX #XX !XX ~k +get",
            "--user=XXXXXX·XX --rename-command XX XX --port 1",
            "--auth Password --cluster-password XX --cert-password=XX --storage-string XX",
            "--loadmodule search.so OSS_GLOBAL_PASSWORD XX TIMEOUT 1",
            "--loadmodule search.so OSS_GLOBAL_PASSWORD·XX --port 1",
            "top -a XX -aXX -ca XX --pass XX --password XX --user bob",
            "import --from-password XX --from rediss://XX@host:1/0 -n=redis://XX@host",
            "backup https://host/path?XX",
            "cli CONFIG SET requirepass XX hz 10",
            "cli MIGRATE host 1 key 0 5 AUTH2 XX XX COPY",
        ] {
            let expected = line.replace('X', "*").replace("*·*", "***");
            assert_eq!(shown(line), expected);
        }
        assert_eq!(shown("-u redis://a:b@c@host"), "-u redis://*****@host");
    }

    #[test]
    fn other_arguments_stay() {
        let line = "node.conf --requirepass-file pw --password-file pw --bind * -::1 --user bob on -@all -n redis://host:1";
        assert_eq!(shown(line), line);
    }
}
