//! What an operator gives as the way to a deployment: addresses, or a `redis://` URL. No error repeats the text, which
//! may hold a password.

use std::ffi::OsStr;

use anyhow::{Context, Result, anyhow, bail, ensure};
use clap::builder::{TypedValueParser, ValueParserFactory};
use clap::error::ErrorKind;

use super::Address;

#[derive(Debug, Clone)]
pub(crate) struct Endpoint {
    /// Never empty.
    pub(crate) addresses: Vec<Address>,
    pub(crate) options: UrlOptions,
}

/// What a URL has besides its address.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct UrlOptions {
    pub(crate) uses_tls: bool,
    pub(crate) user: Option<String>,
    pub(crate) password: Option<String>,
    pub(crate) db: Option<u32>,
}

impl UrlOptions {
    pub(crate) fn has_login_or_tls(&self) -> bool {
        self.uses_tls || self.user.is_some() || self.password.is_some()
    }
}

impl Endpoint {
    pub(super) fn parse(text: &str) -> Result<Endpoint> {
        Endpoint::parse_with_default(text, &Address::default())
    }

    /// Takes a missing host or port from `default`.
    pub(crate) fn parse_with_default(text: &str, default: &Address) -> Result<Endpoint> {
        let (mut hosts, mut options) = (text.trim(), UrlOptions::default());
        if let Some((scheme, rest)) = hosts.split_once("://") {
            options.uses_tls = match scheme.to_ascii_lowercase().as_str() {
                "redis" | "valkey" => false,
                "rediss" | "valkeys" => true,
                _ => bail!("a URL must start with redis:// or rediss://"),
            };
            ensure!(!rest.contains("://"), "give each URL with a separate flag");
            let (login, rest) = rest.rsplit_once('@').unwrap_or(("", rest));
            // As in redis-cli, a single word is the password.
            let (user, password) = login.split_once(':').unwrap_or(("", login));
            (options.user, options.password) = (decode(user)?, decode(password)?);
            ensure!(
                !rest.contains(['?', '#']),
                "a URL cannot have a query; use the flags for TLS and timeouts"
            );
            let db;
            (hosts, db) = rest.split_once('/').unwrap_or((rest, ""));
            options.db = (!db.is_empty())
                .then(|| db.parse())
                .transpose()
                .ok()
                .context("the path of a URL must be a database number")?;
        }
        ensure!(
            !hosts.contains('@'),
            "credentials need a URL, such as redis://USER:PASSWORD@HOST:PORT"
        );
        ensure!(
            !hosts.contains('/'),
            "Unix sockets are not supported; give HOST:PORT"
        );
        let addresses = hosts
            .split(',')
            .map(|it| Address::parse(it.trim(), &default.host, default.port))
            .collect::<Result<_>>();
        Ok(Endpoint {
            addresses: addresses.map_err(|_| anyhow!("invalid port; give HOST:PORT"))?,
            options,
        })
    }
}

/// Reverses percent-encoding. Returns `None` for an empty text.
fn decode(text: &str) -> Result<Option<String>> {
    let decoded = percent_encoding::percent_decode_str(text)
        .decode_utf8()
        .context("the credentials are not UTF-8")?;
    Ok((!decoded.is_empty()).then(|| decoded.into_owned()))
}

/// Clap's own parsers quote an invalid value.
#[derive(Clone)]
pub(crate) struct DiscreetParser;

impl TypedValueParser for DiscreetParser {
    type Value = Endpoint;

    fn parse_ref(
        &self,
        command: &clap::Command,
        flag: Option<&clap::Arg>,
        value: &OsStr,
    ) -> Result<Endpoint, clap::Error> {
        Endpoint::parse(&value.to_string_lossy()).map_err(|error| {
            let flag = flag.and_then(clap::Arg::get_long).unwrap_or_default();
            command
                .clone()
                .error(ErrorKind::ValueValidation, format!("--{flag}: {error}"))
        })
    }
}

impl ValueParserFactory for Endpoint {
    type Parser = DiscreetParser;

    fn value_parser() -> DiscreetParser {
        DiscreetParser
    }
}

#[cfg(test)]
mod tests {
    use almandine_storage::Rng;

    use super::*;

    #[test]
    fn reads_every_part_of_a_url() {
        let Endpoint { addresses, options } =
            Endpoint::parse("rediss://app:a%20b:/@,@[::1]:7000,db/3").unwrap();
        assert_eq!(crate::output::list(addresses), "[::1]:7000, db:6379");
        let (user, password) = (Some("app".into()), Some("a b:/@,".into()));
        assert_eq!(
            options,
            UrlOptions {
                uses_tls: true,
                user,
                password,
                db: Some(3)
            }
        );
    }

    #[test]
    fn a_password_reaches_no_error_and_no_address() {
        for seed in 0..5000 {
            let (mut rng, mut text) = (Rng::new(seed), "redis://app:§@db:7000/0".to_owned());
            for _ in 0..rng.below(4) {
                let at = text.char_indices().nth(rng.below(20)).unwrap().0;
                text.insert(at, char::from(b":/@%?,[x "[rng.below(9)]));
            }
            let shown = format!(
                "{:?}",
                Endpoint::parse(&text)
                    .map(|it| it.addresses)
                    .map_err(|it| format!("{it:#}"))
            );
            assert!(!shown.contains('§'), "seed {seed}: {shown}");
        }
    }
}
