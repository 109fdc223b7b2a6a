//! Maps OpenSSL names to TLS versions, cipher suites and key exchange groups.

use rustls::crypto::aws_lc_rs::{cipher_suite, default_provider, kx_group};
use rustls::crypto::{CryptoProvider, SupportedKxGroup};
use rustls::version::{TLS12, TLS13};
use rustls::{SupportedCipherSuite, SupportedProtocolVersion};

use almandine_catalog::params::Params;

use crate::TlsConfigError;

type Named<T> = (&'static str, T);

/// TLS 1.3 suites in the provider's order of preference.
const TLS13_SUITES: &[Named<SupportedCipherSuite>] = &[
    (
        "TLS_AES_256_GCM_SHA384",
        cipher_suite::TLS13_AES_256_GCM_SHA384,
    ),
    (
        "TLS_AES_128_GCM_SHA256",
        cipher_suite::TLS13_AES_128_GCM_SHA256,
    ),
    (
        "TLS_CHACHA20_POLY1305_SHA256",
        cipher_suite::TLS13_CHACHA20_POLY1305_SHA256,
    ),
];
const TLS12_SUITES: &[Named<SupportedCipherSuite>] = &[
    (
        "ECDHE-ECDSA-AES256-GCM-SHA384",
        cipher_suite::TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384,
    ),
    (
        "ECDHE-ECDSA-AES128-GCM-SHA256",
        cipher_suite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,
    ),
    (
        "ECDHE-ECDSA-CHACHA20-POLY1305",
        cipher_suite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256,
    ),
    (
        "ECDHE-RSA-AES256-GCM-SHA384",
        cipher_suite::TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384,
    ),
    (
        "ECDHE-RSA-AES128-GCM-SHA256",
        cipher_suite::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,
    ),
    (
        "ECDHE-RSA-CHACHA20-POLY1305",
        cipher_suite::TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256,
    ),
];
/// OpenSSL keywords that select every supported suite.
const ALL_KEYWORDS: &[&str] = &["DEFAULT", "HIGH", "ALL"];
/// OpenSSL keywords that match no supported suite, so excluding them is a no-op.
const UNSUPPORTED_KEYWORDS: &[&str] = &[
    "3DES",
    "aDSS",
    "aNULL",
    "CAMELLIA",
    "CBC",
    "COMPLEMENTOFALL",
    "DES",
    "DH",
    "DSS",
    "eNULL",
    "EXP",
    "EXPORT",
    "IDEA",
    "kDH",
    "kRSA",
    "LOW",
    "MD5",
    "MEDIUM",
    "NULL",
    "PSK",
    "RC2",
    "RC4",
    "SEED",
    "SHA1",
    "SRP",
    "SSLv2",
    "SSLv3",
];
const GROUPS: &[Named<&dyn SupportedKxGroup>] = &[
    ("X25519MLKEM768", kx_group::X25519MLKEM768),
    ("SecP256r1MLKEM768", kx_group::SECP256R1MLKEM768),
    ("SecP384r1MLKEM1024", kx_group::SECP384R1MLKEM1024),
    ("X25519", kx_group::X25519),
    ("P-256", kx_group::SECP256R1),
    ("prime256v1", kx_group::SECP256R1),
    ("secp256r1", kx_group::SECP256R1),
    ("P-384", kx_group::SECP384R1),
    ("secp384r1", kx_group::SECP384R1),
];

/// Parses `tls-protocols`.
pub(crate) fn versions(
    params: &Params,
) -> Result<Vec<&'static SupportedProtocolVersion>, TlsConfigError> {
    let mut chosen = Vec::new();
    for name in params.tls_protocols.split_whitespace() {
        chosen.push(match name.to_ascii_lowercase().as_str() {
            "tlsv1.2" => &TLS12,
            "tlsv1.3" => &TLS13,
            "tlsv1" | "tlsv1.0" | "tlsv1.1" | "sslv3" => {
                let reason =
                    format!("{name} is insecure and not supported; use TLSv1.2 or TLSv1.3");
                return Err(TlsConfigError::new("tls-protocols", reason));
            }
            _ => {
                let reason = format!("unknown version '{name}'; use TLSv1.2 or TLSv1.3");
                return Err(TlsConfigError::new("tls-protocols", reason));
            }
        });
    }
    match chosen.is_empty() {
        true => Ok(vec![&TLS13, &TLS12]),
        false => Ok(chosen),
    }
}

/// Builds a crypto provider with the configured cipher suites and groups.
pub(crate) fn provider(params: &Params) -> Result<CryptoProvider, TlsConfigError> {
    let mut provider = default_provider();
    let tls13_suites = parse_names("tls-ciphersuites", &params.tls_ciphersuites, TLS13_SUITES)?;
    provider.cipher_suites = [tls13_suites, parse_cipher_list(&params.tls_ciphers)?].concat();
    provider.kx_groups = match params.tls_groups.is_empty() {
        true => provider.kx_groups,
        false => parse_names("tls-groups", &params.tls_groups, GROUPS)?,
    };
    Ok(provider)
}

fn is_same(name: &str, other: &str) -> bool {
    name.eq_ignore_ascii_case(other)
}

fn find<T: Copy>(name: &str, table: &[Named<T>]) -> Option<T> {
    let found = table.iter().find(|(known, _)| is_same(known, name));
    found.map(|(_, value)| *value)
}

fn unknown<T>(param: &str, name: &str, table: &[Named<T>]) -> TlsConfigError {
    let known: Vec<&str> = table.iter().map(|(name, _)| *name).collect();
    let reason = format!(
        "'{name}' is not supported; choose from {}",
        known.join(", ")
    );
    TlsConfigError::new(param, reason)
}

/// Parses a colon-separated list of names. An empty list selects all of `table`.
fn parse_names<T: Copy>(
    param: &str,
    list: &str,
    table: &[Named<T>],
) -> Result<Vec<T>, TlsConfigError> {
    let names = list.split(':').filter(|name| !name.is_empty());
    let chosen = names.map(|name| find(name, table).ok_or_else(|| unknown(param, name, table)));
    let chosen: Vec<T> = chosen.collect::<Result<_, _>>()?;
    match chosen.is_empty() {
        true => Ok(table.iter().map(|(_, value)| *value).collect()),
        false => Ok(chosen),
    }
}

/// Parses the subset of OpenSSL's cipher list syntax that applies to the supported suites, such as `DEFAULT:!MEDIUM` or
/// explicit names.
fn parse_cipher_list(list: &str) -> Result<Vec<SupportedCipherSuite>, TlsConfigError> {
    let param = "tls-ciphers";
    let mut chosen: Vec<SupportedCipherSuite> = Vec::new();
    let mut only_exclusions = true;
    for word in list.split([':', ',', ' ']).filter(|word| !word.is_empty()) {
        if let Some(name) = word.strip_prefix(['!', '-']) {
            match find(name, TLS12_SUITES) {
                Some(suite) => chosen.retain(|other| other.suite() != suite.suite()),
                None if UNSUPPORTED_KEYWORDS
                    .iter()
                    .any(|keyword| is_same(keyword, name)) => {}
                None => return Err(unknown(param, word, TLS12_SUITES)),
            }
            continue;
        }
        only_exclusions = false;
        if ALL_KEYWORDS.iter().any(|all| is_same(all, word)) {
            chosen = TLS12_SUITES.iter().map(|(_, suite)| *suite).collect();
        } else if word != "@STRENGTH" {
            chosen
                .push(find(word, TLS12_SUITES).ok_or_else(|| unknown(param, word, TLS12_SUITES))?);
        }
    }
    if only_exclusions {
        return match list.is_empty() {
            true => Ok(TLS12_SUITES.iter().map(|(_, suite)| *suite).collect()),
            false => parse_cipher_list(&format!("ALL:{list}")),
        };
    }
    Ok(chosen)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config_error(change: impl FnOnce(&mut Params)) -> String {
        let mut params = Params::default();
        change(&mut params);
        let versions = versions(&params).map(|_| ());
        let result = versions.and_then(|()| provider(&params).map(|_| ()));
        result.unwrap_err().to_string()
    }

    #[test]
    fn parses_openssl_lists() {
        let count = |list: &str| parse_cipher_list(list).unwrap().len();
        assert_eq!(count(""), 6);
        assert_eq!(count("DEFAULT:!MEDIUM"), 6);
        assert_eq!(count("!ECDHE-RSA-AES128-GCM-SHA256"), 5);
        assert_eq!(count("HIGH:!aNULL:!ECDHE-RSA-CHACHA20-POLY1305"), 5);
        assert_eq!(count("ecdhe-rsa-aes128-gcm-sha256"), 1);
        let params = Params {
            tls_ciphersuites: "TLS_AES_128_GCM_SHA256".into(),
            tls_groups: "P-256:X25519".into(),
            ..Params::default()
        };
        let provider = provider(&params).unwrap();
        assert_eq!(
            (provider.cipher_suites.len(), provider.kx_groups.len()),
            (7, 2)
        );
    }

    #[test]
    fn rejects_unsupported_names() {
        let old = config_error(|params| params.tls_protocols = "TLSv1.2 TLSv1.1".into());
        assert!(
            old.starts_with("tls-protocols: TLSv1.1 is insecure"),
            "{old}"
        );
        let none = config_error(|params| params.tls_protocols = "TLSv7".into());
        assert!(none.contains("'TLSv7'"), "{none}");
        let cipher = config_error(|params| params.tls_ciphers = "AES128-SHA".into());
        assert!(cipher.starts_with("tls-ciphers: 'AES128-SHA' is not supported"));
        let suite =
            config_error(|params| params.tls_ciphersuites = "TLS_AES_128_CCM_SHA256".into());
        assert!(suite.starts_with("tls-ciphersuites: 'TLS_AES_128_CCM_SHA256'"));
        let group = config_error(|params| params.tls_groups = "P-521".into());
        assert!(group.starts_with("tls-groups: 'P-521'"), "{group}");
    }
}
