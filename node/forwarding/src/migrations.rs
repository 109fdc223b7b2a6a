//! The form in which [`Credentials`] travel between nodes.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::state::{Credentials, TokenLogin};

/// A token travels as a password hash that is not hexadecimal, which is how 0.10.0 sends and expects it.
#[derive(Serialize, Deserialize)]
pub(crate) enum SentCredentials {
    Initial,
    Anonymous,
    Password { user: Vec<u8>, sha256: String },
}

impl From<Credentials> for SentCredentials {
    fn from(credentials: Credentials) -> Self {
        match credentials {
            Credentials::Initial => Self::Initial,
            Credentials::Anonymous => Self::Anonymous,
            Credentials::Password { user, sha256 } => Self::Password { user, sha256 },
            Credentials::Token { user, login: it } => {
                let sha256 = format!("{} {} {}", it.rule, it.expires_ms, it.subject);
                Self::Password { user, sha256 }
            }
        }
    }
}

impl From<SentCredentials> for Credentials {
    fn from(sent: SentCredentials) -> Self {
        let token = |text: &str| {
            let mut words = text.splitn(3, ' ');
            Some(TokenLogin {
                rule: words.next()?.to_owned(),
                expires_ms: words.next()?.parse().ok()?,
                subject: words.next()?.to_owned(),
            })
        };
        match sent {
            SentCredentials::Initial => Self::Initial,
            SentCredentials::Anonymous => Self::Anonymous,
            SentCredentials::Password { user, sha256 } => match token(&sha256) {
                Some(login) => Self::Token {
                    user,
                    login: Arc::new(login),
                },
                None => Self::Password { user, sha256 },
            },
        }
    }
}
