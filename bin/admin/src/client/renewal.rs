//! Keeps a connection logged in while its token file changes.

use std::time::{Duration, Instant};

use super::Password;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct Renewal {
    user: Option<String>,
    file: Password,
    /// The token of the last login.
    token: String,
    checked_at: Instant,
}

impl Renewal {
    /// Returns `None` unless `sent` is a token from a file. A login with a password lasts as long as its connection.
    pub(super) fn new(user: Option<&str>, source: &Password, sent: &str) -> Option<Renewal> {
        let is_token = almandine_token::resembles_token(sent.as_bytes());
        (is_token && matches!(source, Password::File(_))).then(|| Renewal {
            user: user.map(str::to_owned),
            file: source.clone(),
            token: sent.to_owned(),
            checked_at: Instant::now(),
        })
    }

    /// Returns the AUTH request for a new token. A file that is being written is read again later.
    pub(super) fn poll(&mut self) -> Option<Vec<String>> {
        if self.checked_at.elapsed() < CHECK_INTERVAL {
            return None;
        }
        self.checked_at = Instant::now();
        let is_new =
            |it: &String| *it != self.token && almandine_token::resembles_token(it.as_bytes());
        self.token = self.file.read().ok().filter(is_new)?;
        let words = [
            Some("AUTH".to_owned()),
            self.user.clone(),
            Some(self.token.clone()),
        ];
        Some(words.into_iter().flatten().collect())
    }
}
