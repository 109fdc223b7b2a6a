//! The parameters of token login and the audit log.

use crate::Acl;
use crate::params::kind::Kind;
use crate::params::{ParamError, Params};

/// Words, each of which passes a check.
pub(super) struct Words(fn(&str) -> Result<(), &'static str>);

impl Words {
    pub(super) const ANY: Words = Words(|_| Ok(()));
    pub(super) const CLAIMS: Words = Words(|word| match word.find('=') {
        Some(1..) => Ok(()),
        _ => Err("expected claim=value"),
    });
    pub(super) const CATEGORIES: Words = Words(|word| {
        let known = category(word).map(drop);
        known.ok_or("expected ACL categories such as write, or all; ACL CAT lists them")
    });
}

impl Kind for Words {
    type Value = Vec<String>;
    const MULTI_WORD: bool = true;

    fn read(&self, words: &[&[u8]], parsed: &mut Vec<String>) -> Result<(), ParamError> {
        parsed.clear();
        let words = words.iter().flat_map(|it| it.split(|byte| *byte == b' '));
        for word in words.filter(|word| !word.is_empty()) {
            let text = std::str::from_utf8(word).ok();
            let text = text.filter(|it| !it.contains(char::is_control));
            let text = text.ok_or(ParamError::new("argument must be printable UTF-8 text"))?;
            (self.0)(text).map_err(ParamError::new)?;
            parsed.push(text.to_owned());
        }
        Ok(())
    }

    fn print(&self, value: &Vec<String>, out: &mut Vec<u8>) {
        out.extend_from_slice(value.join(" ").as_bytes());
    }

    fn synopsis(&self) -> String {
        "word...".into()
    }
}

fn category(word: &str) -> Option<Acl> {
    match word.trim_start_matches('@') {
        name if name.eq_ignore_ascii_case("all") => Some(Acl::all()),
        name => Acl::by_name(name.as_bytes()),
    }
}

impl Params {
    pub fn accepts_tokens(&self) -> bool {
        !self.token_issuer.is_empty()
    }

    /// Returns the URL of the discovery document, unless the keys come from a file.
    pub fn discovery_url(&self) -> Option<String> {
        let issuer = self.token_issuer.first()?.trim_end_matches('/');
        self.token_keys_file
            .is_empty()
            .then(|| match self.token_discovery_url.as_str() {
                "" => format!("{issuer}/.well-known/openid-configuration"),
                url => url.to_owned(),
            })
    }

    pub fn has_audit_log(&self) -> bool {
        !self.audit_log.is_empty() || self.audit_syslog
    }

    pub fn audited_categories(&self) -> Acl {
        let names = self.audit_categories.iter();
        names.filter_map(|name| category(name)).collect()
    }

    pub(super) fn check_security(&self) -> Result<(), ParamError> {
        let has_key_file = !self.token_keys_file.is_empty();
        let has_url = !self.token_discovery_url.is_empty();
        let needs_issuer =
            has_key_file || has_url || !self.token_audience.is_empty() || self.acl_token_only;
        let audits_data = !self.audit_users.is_empty() || !self.audit_categories.is_empty();
        let faults = [
            (
                needs_issuer && !self.accepts_tokens(),
                "token login needs token-issuer",
            ),
            (
                self.accepts_tokens() && self.token_audience.is_empty(),
                "token-issuer needs token-audience, or a token for any other service would log in",
            ),
            (
                has_key_file && has_url,
                "token-keys-file and token-discovery-url are mutually exclusive; remove one of them",
            ),
            (
                self.discovery_url()
                    .is_some_and(|url| !url.starts_with("https://")),
                "the issuer's keys are fetched only over HTTPS; set token-discovery-url or token-keys-file",
            ),
            (
                audits_data && !self.has_audit_log(),
                "audit-users and audit-categories need audit-log or audit-syslog",
            ),
        ];
        let fault = faults.into_iter().find(|(applies, _)| *applies);
        fault.map_or(Ok(()), |(_, reason)| Err(ParamError::new(reason)))
    }
}
