//! Notices that the node refuses every token of its issuer, and keeps the cause.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};

use parking_lot::Mutex;

use crate::Refusal;

/// Fewer refusals are an accident. As many different tokens are more than one client's mistake.
const REFUSALS_MIN: usize = 3;
/// After a rotation, tokens can be refused during the pause between two loads of the keys.
const DURATION_MIN_MS: i64 = 10_000;
/// A streak is forgotten when no token has been refused for this long.
const QUIET_MS: i64 = 120_000;
const DETAIL_MAX: usize = 120;
/// The end of a token's signature distinguishes it from other tokens.
const FINGERPRINT_BYTES: usize = 32;

/// Why a token was refused, and whether that may be the node's fault.
#[derive(Debug, Clone)]
pub struct Refused {
    pub reason: Refusal,
    /// The claim or the value at fault, which may be empty. `None` if the token neither names the issuer nor has its
    /// signature.
    detail: Option<String>,
}

/// The recent outcomes of logins with a token.
#[derive(Debug, Default)]
pub struct Logins(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// When the last of the accepted tokens expires. Until then, a client may be working without a new login.
    accepted_until_ms: i64,
    streak: Option<Streak>,
}

/// The refusals since the last accepted token.
#[derive(Debug, Default)]
struct Streak {
    first_ms: i64,
    last_ms: i64,
    /// At most `REFUSALS_MIN` tokens.
    fingerprints: BTreeSet<u64>,
    /// For each reason, its latest refusal and their number.
    causes: Vec<(Refused, usize)>,
}

impl Refused {
    pub fn of_stranger(reason: Refusal) -> Refused {
        Refused {
            reason,
            detail: None,
        }
    }

    /// `detail` is shown to operators, so it must come from the configuration or from a token with a valid signature.
    pub fn of_issuer(reason: Refusal, detail: &str) -> Refused {
        let detail = Some(detail[..detail.floor_char_boundary(DETAIL_MAX)].to_owned());
        Refused { reason, detail }
    }

    fn explain(&self) -> String {
        let detail = self.detail.as_deref().unwrap_or_default();
        match self.reason {
            Refusal::UnknownKey | Refusal::Signature => {
                "none of its keys has signed them; token-keys-file may be stale or the issuer unreachable".to_owned()
            }
            Refusal::Algorithm => "their algorithm is unsupported or does not fit the key".to_owned(),
            Refusal::Malformed => format!("they lack a valid claim {detail:?}"),
            Refusal::Issuer => format!("the issuer {detail:?} is not in token-issuer"),
            Refusal::Audience => format!("the audience {detail:?} is not in token-audience"),
            Refusal::Expired => "they have expired by its clock".to_owned(),
            Refusal::NotYetValid => "they are not yet valid by its clock".to_owned(),
            Refusal::RequiredClaim => format!("the claim {detail:?} does not meet token-required-claims"),
            Refusal::User => format!("no rule of the user admits the subject {detail:?}"),
        }
    }
}

impl Logins {
    pub fn record_success(&self, expires_ms: i64) {
        let mut state = self.0.lock();
        state.accepted_until_ms = state.accepted_until_ms.max(expires_ms);
        state.streak = None;
    }

    pub fn record_refusal(&self, refused: &Refused, token: &[u8], now_ms: i64) {
        if refused.detail.is_none() {
            return;
        }
        let mut state = self.0.lock();
        state.streak.take_if(|it| it.is_over(now_ms));
        let streak = state.streak.get_or_insert_with(|| Streak {
            first_ms: now_ms,
            ..Streak::default()
        });
        streak.last_ms = now_ms;
        if streak.fingerprints.len() < REFUSALS_MIN {
            streak.fingerprints.insert(fingerprint(token));
        }
        match streak
            .causes
            .iter_mut()
            .find(|it| it.0.reason == refused.reason)
        {
            Some(cause) => *cause = (refused.clone(), cause.1.saturating_add(1)),
            None => streak.causes.push((refused.clone(), 1)),
        }
    }

    /// Forgets the refusals, because the node has other keys now.
    pub fn forget_refusals(&self) {
        self.0.lock().streak = None;
    }

    /// Returns the most frequent cause if the node refuses every token. The text continues from the name of the node.
    pub fn defect(&self, now_ms: i64) -> Option<String> {
        let state = self.0.lock();
        let streak = state.streak.as_ref().filter(|it| !it.is_over(now_ms))?;
        let count: usize = streak.causes.iter().map(|it| it.1).sum();
        let has_lasted =
            count >= REFUSALS_MIN && streak.last_ms - streak.first_ms >= DURATION_MIN_MS;
        // Clients log in rarely, so one that retries with a bad token can be the only one for a long time.
        let is_isolated =
            streak.fingerprints.len() < REFUSALS_MIN && now_ms < state.accepted_until_ms;
        if !has_lasted || is_isolated {
            return None;
        }
        let (cause, _) = streak.causes.iter().max_by_key(|it| it.1)?;
        let (name, explanation) = (cause.reason.name(), cause.explain());
        Some(format!(
            "refuses every token of its issuer ({name}): {explanation}"
        ))
    }
}

impl Streak {
    /// A clock that was set back ends a streak too.
    fn is_over(&self, now_ms: i64) -> bool {
        (now_ms - self.last_ms).abs() >= QUIET_MS
    }
}

fn fingerprint(token: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    token[token.len().saturating_sub(FINGERPRINT_BYTES)..].hash(&mut hasher);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Refuses a token every five seconds, and returns the defect at the last one.
    fn refuse(logins: &Logins, refused: &Refused, tokens: &str, from_ms: i64) -> Option<String> {
        let mut defect = None;
        for (turn, token) in (0..).zip(tokens.bytes()) {
            logins.record_refusal(refused, &[token], from_ms + turn * 5000);
            defect = logins.defect(from_ms + turn * 5000);
        }
        defect
    }

    fn expired() -> Refused {
        Refused::of_issuer(Refusal::Expired, "")
    }

    #[test]
    fn strangers_and_brief_refusals_are_no_defect() {
        let logins = Logins::default();
        assert_eq!(
            refuse(
                &logins,
                &Refused::of_stranger(Refusal::UnknownKey),
                "abcdef",
                0
            ),
            None
        );
        for token in 0..100 {
            logins.record_refusal(&expired(), &[token], 30_000);
        }
        assert_eq!(logins.defect(60_000), None);
    }

    #[test]
    fn one_bad_token_is_no_defect_while_an_accepted_one_is_valid() {
        let logins = Logins::default();
        logins.record_success(60_000);
        assert_eq!(refuse(&logins, &expired(), "aaaaaaaa", 0), None);
        assert!(logins.defect(60_000).is_some());
    }

    #[test]
    fn a_defect_ends_with_a_login_or_with_the_refusals() {
        let logins = Logins::default();
        assert!(refuse(&logins, &expired(), "aaa", 0).is_some());
        logins.record_success(i64::MAX);
        assert_eq!(logins.defect(10_000), None);
        assert!(refuse(&logins, &expired(), "abc", 20_000).is_some());
        assert_eq!(logins.defect(30_000 + QUIET_MS), None);
        assert_eq!(refuse(&logins, &expired(), "d", 30_000 + QUIET_MS), None);
    }

    #[test]
    fn the_most_frequent_cause_is_reported_as_one_short_line() {
        let (logins, audience) = (Logins::default(), "a\n\x1b".repeat(1000));
        refuse(
            &logins,
            &Refused::of_issuer(Refusal::Audience, &audience),
            "abc",
            0,
        );
        let text = refuse(&logins, &expired(), "d", 15_000).unwrap();
        assert!(text.contains("token-audience"), "{text}");
        assert!(
            text.len() < 600 && !text.contains(char::is_control),
            "{text}"
        );
    }
}
