//! The issuer's public keys.

use jsonwebtoken::jwk::{Jwk, PublicKeyUse};
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey};
use serde::Deserialize;
use serde_json::Value;

/// A token without a key ID is tried with every key, so their number bounds its cost.
const KEYS_MAX: usize = 100;

#[derive(Debug, Default)]
pub struct KeySet(Vec<Key>);

#[derive(Debug)]
pub(crate) struct Key {
    id: Option<String>,
    /// The only algorithm that the issuer uses with this key, if the set names one.
    algorithm: Option<Algorithm>,
    key: DecodingKey,
}

impl KeySet {
    /// Parses a JWK set or a SPIFFE bundle. It skips shared secrets, keys for encryption and unknown types.
    ///
    /// # Errors
    /// Fails if no key remains, so that a mistake never removes all keys.
    pub fn parse(json: &[u8]) -> Result<KeySet, String> {
        #[derive(Deserialize)]
        struct Document {
            keys: Vec<Value>,
        }
        // The library's message can quote the input, which may be a private key.
        let document: Document = serde_json::from_slice(json).map_err(|error| {
            let line = error.line();
            format!(r#"expected a JWK set, {{"keys": [...]}}; see line {line}"#)
        })?;
        let keys = Vec::from_iter(document.keys.iter().filter_map(Key::parse));
        match keys.len() {
            0 => Err("the JWK set has no public key for signatures".to_owned()),
            1..=KEYS_MAX => Ok(KeySet(keys)),
            _ => Err(format!("the JWK set has more than {KEYS_MAX} keys")),
        }
    }

    pub(crate) fn count(&self) -> usize {
        self.0.len()
    }

    /// Returns the keys that may have signed a token with this key ID.
    pub(crate) fn named(&self, id: Option<&str>) -> impl Iterator<Item = &Key> {
        let matches = move |key: &&Key| id.is_none() || key.id.is_none() || key.id.as_deref() == id;
        self.0.iter().filter(matches)
    }
}

/// Returns the URL of the JWK set in an OpenID discovery document.
///
/// # Errors
/// Fails if the document has none.
pub fn keys_url(document: &[u8]) -> Result<String, String> {
    let document = serde_json::from_slice::<Value>(document).ok();
    let url = document
        .as_ref()
        .and_then(|it| it.get("jwks_uri")?.as_str());
    let url = url.ok_or("the reply is no discovery document with a jwks_uri")?;
    Ok(url.to_owned())
}

impl Key {
    fn parse(json: &Value) -> Option<Key> {
        let jwk = Jwk::deserialize(json).ok()?;
        let key = DecodingKey::from_jwk(&jwk).ok()?;
        let signs = match &jwk.common.public_key_use {
            None | Some(PublicKeyUse::Signature) => true,
            // A SPIFFE bundle also has the keys of CAs, which must not sign tokens.
            Some(PublicKeyUse::Other(purpose)) => purpose == "jwt-svid",
            Some(PublicKeyUse::Encryption) => false,
        };
        let algorithm = json
            .get("alg")
            .map(Algorithm::deserialize)
            .transpose()
            .ok()?;
        (signs && key.family() != AlgorithmFamily::Hmac).then_some(Key {
            id: jwk.common.key_id,
            algorithm,
            key,
        })
    }

    pub(crate) fn for_algorithm(&self, algorithm: Algorithm) -> Option<&DecodingKey> {
        let fits = self.key.family() == algorithm.family()
            && self.algorithm.is_none_or(|it| it == algorithm);
        fits.then_some(&self.key)
    }
}
