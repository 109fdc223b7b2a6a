//! Verifies the JSON Web Tokens that take the place of passwords.
//!
//! ```text
//!   keys.rs  the issuer's public keys     claims.rs  the contents of a verified token
//!   check.rs a verification that a client awaits
//!   logins.rs notices that all tokens are refused
//! ```
//!
//! Architecture invariant: this crate has no socket, thread or clock, and knows no user.

mod check;
mod claims;
mod keys;
mod logins;

use std::sync::Arc;

use almandine_catalog::params::Params;
use arc_swap::ArcSwap;
use jsonwebtoken::dangerous::insecure_decode_claims;
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::{AlgorithmFamily, Validation};

pub use self::check::{Check, Verdict};
pub use self::claims::Claims;
pub use self::keys::{KeySet, keys_url};
pub use self::logins::{Logins, Refused};

/// The issuer's clock may be this far ahead. A token is often used in the second in which it is issued.
const CLOCK_SKEW_MS: i64 = 30_000;
/// Longer passwords are not parsed. Before a login, the protocol has a lower limit.
const TOKEN_MAX: usize = 64 << 10;

/// Why a token does not log in.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refusal {
    Malformed,
    Algorithm,
    UnknownKey,
    Signature,
    Issuer,
    Audience,
    Expired,
    NotYetValid,
    RequiredClaim,
    /// The token is valid, but satisfies no rule of the user.
    User,
}

impl Refusal {
    /// Whether the issuer may have rotated its keys. Some issuers name no key, or reuse an ID.
    pub fn may_need_new_keys(self) -> bool {
        matches!(self, Refusal::UnknownKey | Refusal::Signature)
    }

    /// Returns the `reason` in the audit log.
    pub fn name(self) -> &'static str {
        match self {
            Refusal::Malformed => "token-malformed",
            Refusal::Algorithm => "token-algorithm",
            Refusal::UnknownKey => "token-unknown-key",
            Refusal::Signature => "token-signature",
            Refusal::Issuer => "token-issuer",
            Refusal::Audience => "token-audience",
            Refusal::Expired => "token-expired",
            Refusal::NotYetValid => "token-not-yet-valid",
            Refusal::RequiredClaim => "token-required-claim",
            Refusal::User => "token-user",
        }
    }
}

/// Whether a password has the form of a token, whose header starts with `{"` in Base64.
pub fn resembles_token(password: &[u8]) -> bool {
    password.starts_with(b"ey")
        && password.len() <= TOKEN_MAX
        && password.iter().filter(|byte| **byte == b'.').count() == 2
}

/// The current keys of the issuer. One actor replaces them, and any thread verifies with them.
#[derive(Debug, Default)]
pub struct Verifier(ArcSwap<KeySet>);

impl Verifier {
    pub fn replace_keys(&self, keys: KeySet) {
        self.0.store(Arc::new(keys));
    }

    pub fn key_count(&self) -> usize {
        self.0.load().count()
    }

    /// Checks the signature and the claims at the Unix time `now_ms`. That takes as long as hundreds of requests.
    ///
    /// # Errors
    /// Returns the first fault.
    pub fn verify(&self, token: &[u8], params: &Params, now_ms: i64) -> Verdict {
        // A token that was read from a file may end with a line break.
        let token = token.trim_ascii_end();
        // The library has no algorithm `none`, so such a header is malformed.
        let header = jsonwebtoken::decode_header(token)
            .map_err(|_| Refused::of_stranger(Refusal::Malformed))?;
        if header.alg.family() == AlgorithmFamily::Hmac {
            return Err(unverified(Refusal::Algorithm, token, params));
        }
        let mut validation = Validation::new(header.alg);
        validation.set_required_spec_claims(&["exp", "iss", "aud"]);
        validation.set_issuer(&params.token_issuer);
        validation.set_audience(&params.token_audience);
        // The caller supplies the time.
        validation.validate_exp = false;
        let mut refusal = Refusal::UnknownKey;
        for key in self.0.load().named(header.kid.as_deref()) {
            let decoded = key
                .for_algorithm(header.alg)
                .ok_or_else(|| ErrorKind::InvalidAlgorithm.into())
                .and_then(|key| jsonwebtoken::decode::<Claims>(token, key, &validation));
            refusal = match decoded.map_err(jsonwebtoken::errors::Error::into_kind) {
                Ok(data) => return check_claims(data.claims, params, now_ms),
                Err(ErrorKind::InvalidAlgorithm) => Refusal::Algorithm,
                Err(ErrorKind::InvalidSignature) => Refusal::Signature,
                Err(ErrorKind::InvalidIssuer) => {
                    return Err(mismatched(Refusal::Issuer, token, "iss"));
                }
                Err(ErrorKind::InvalidAudience) => {
                    return Err(mismatched(Refusal::Audience, token, "aud"));
                }
                Err(
                    ErrorKind::MissingRequiredClaim(claim) | ErrorKind::InvalidClaimFormat(claim),
                ) => return Err(Refused::of_issuer(Refusal::Malformed, &claim)),
                Err(_) => return Err(Refused::of_stranger(Refusal::Malformed)),
            };
        }
        Err(unverified(refusal, token, params))
    }
}

/// Describes a token that no key has verified. Any client can write such a token, so none of its text is kept.
fn unverified(reason: Refusal, token: &[u8], params: &Params) -> Refused {
    let is_ours = |issuer: &str| params.token_issuer.iter().any(|it| it == issuer);
    let claims = insecure_decode_claims::<Claims>(token);
    if claims.is_ok_and(|it| it.values("iss").any(is_ours)) {
        Refused::of_issuer(reason, "")
    } else {
        Refused::of_stranger(reason)
    }
}

/// Describes a token with a valid signature, whose `claim` is not one of the accepted values.
fn mismatched(reason: Refusal, token: &[u8], claim: &str) -> Refused {
    let claims = insecure_decode_claims::<Claims>(token).ok();
    let value = claims.as_ref().and_then(|it| it.values(claim).next());
    Refused::of_issuer(reason, value.unwrap_or_default())
}

fn check_claims(claims: Claims, params: &Params, now_ms: i64) -> Verdict {
    let required = || {
        let conditions = params.token_required_claims.iter();
        conditions.filter_map(|it| it.split_once('='))
    };
    let holds = |(claim, value): (&str, &str)| match value {
        "" => claims.lacks(claim),
        value => claims.has(claim, value),
    };
    let unmet = required().find(|(claim, _)| !required().filter(|it| it.0 == *claim).any(holds));
    if claims.expires_ms() <= now_ms {
        Err(Refused::of_issuer(Refusal::Expired, ""))
    } else if claims.starts_ms() > now_ms + CLOCK_SKEW_MS {
        Err(Refused::of_issuer(Refusal::NotYetValid, ""))
    } else if let Some((claim, _)) = unmet {
        Err(Refused::of_issuer(Refusal::RequiredClaim, claim))
    } else {
        Ok(claims)
    }
}
