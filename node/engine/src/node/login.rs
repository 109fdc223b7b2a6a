//! Decides a login with a password or a token, for every port.

use std::sync::Arc;

use almandine_acl::{AclSnapshot, DEFAULT_USER, TokenRule, User};
use almandine_audit::{Event, Outcome, Record, text};
use almandine_catalog::Args;
use almandine_catalog::params::Params;
use almandine_forwarding::state::TokenLogin;
use almandine_resources::moment::now_ms;
use almandine_token::{Claims, Logins, Refusal, Refused, Verdict, resembles_token};

use super::Node;
use super::effects::Effect;

/// What a client presents. Without a name, a password is the default user's, and a token names its user.
#[derive(Clone, Copy)]
pub struct Presented<'a> {
    pub name: Option<&'a [u8]>,
    pub password: &'a [u8],
}

/// A decided login.
#[derive(Debug)]
pub struct Attempt {
    /// The user that the client has named. An unknown name is not kept, because it may be a misplaced password.
    named: Option<Arc<User>>,
    /// The claim `sub` of a valid token.
    subject: Option<String>,
    is_token: bool,
    /// The reason of a failure is for the audit log. The client does not learn it.
    result: Result<Option<Arc<TokenLogin>>, &'static str>,
}

impl<'a> Presented<'a> {
    /// Returns the credentials of AUTH, or of the last AUTH option of HELLO.
    pub fn in_request(command: &str, args: Args<'a>) -> Option<Presented<'a>> {
        let named = |at: usize| {
            let (name, password) = (args.get(at), args.get(at + 1)?);
            Some(Presented { name, password })
        };
        match (command, args.len()) {
            ("auth", 2) => named(0).map(|it| Presented { name: None, ..it }),
            ("auth", 3) => named(1),
            ("hello", _) => {
                let (mut at, mut found) = (2, None);
                while at < args.len() {
                    let is_login = args.is(at, "auth");
                    found = named(at + 1).filter(|_| is_login).or(found);
                    at += 2 + usize::from(is_login);
                }
                found
            }
            _ => None,
        }
    }

    pub fn is_token(self, params: &Params) -> bool {
        params.accepts_tokens() && resembles_token(self.password)
    }

    /// Tries the password first. `verdict` is that of the token, if it is one. Its outcome is recorded in `logins`.
    pub(crate) fn decide(
        self,
        acl: &AclSnapshot,
        params: &Params,
        verdict: Option<&Verdict>,
        logins: &Logins,
    ) -> Attempt {
        let name = self.name.unwrap_or(DEFAULT_USER);
        let accepted = acl.authenticate(name, self.password);
        // A default user without a password must not hide the user that a token names.
        let accepted =
            accepted.filter(|it| self.name.is_some() || verdict.is_none() || !it.is_nopass);
        let Some(verdict) = verdict.filter(|_| accepted.is_none()) else {
            let named = acl.user(name).cloned();
            let result = match &named {
                _ if accepted.is_some() => Ok(None),
                None => Err("unknown-user"),
                Some(user) if !user.is_enabled => Err("user-disabled"),
                Some(_) => Err("wrong-password"),
            };
            let (subject, is_token) = (None, false);
            return Attempt {
                named,
                subject,
                is_token,
                result,
            };
        };
        let claims = verdict.as_ref();
        let admitted = claims.map_err(Refused::clone).and_then(|claims| {
            let admitted = self.admit(acl, params, claims);
            admitted.map_err(|reason| Refused::of_issuer(reason, claims.subject()))
        });
        match &admitted {
            Ok((_, login)) => logins.record_success(login.expires_ms),
            Err(refused) => logins.record_refusal(refused, self.password, now_ms()),
        }
        Attempt {
            named: match &admitted {
                Ok((user, _)) => Some(user.clone()),
                Err(_) => self.name.and_then(|name| acl.user(name)).cloned(),
            },
            subject: claims.ok().map(|it| text(it.subject().as_bytes())),
            is_token: true,
            result: admitted
                .map(|(_, login)| Some(login))
                .map_err(|it| it.reason.name()),
        }
    }

    fn admit(
        self,
        acl: &AclSnapshot,
        params: &Params,
        claims: &Claims,
    ) -> Result<(Arc<User>, Arc<TokenLogin>), Refusal> {
        // The request may have waited since the verdict.
        if claims.expires_ms() <= now_ms() {
            return Err(Refusal::Expired);
        }
        let claimed = || {
            let names = params.token_user_claim.iter();
            names.flat_map(|it| claims.values(it)).map(str::as_bytes)
        };
        let admit = |name: &[u8]| {
            let user = acl.user(name).filter(|user| user.is_enabled)?;
            let holds = |rule: &&TokenRule| match rule.condition() {
                Some((claim, value)) => claims.has(claim, value),
                None => claimed().any(|it| it == name),
            };
            let login = TokenLogin {
                expires_ms: claims.expires_ms(),
                rule: user.token_rules().iter().find(holds)?.text().to_owned(),
                subject: text(claims.subject().as_bytes()),
            };
            Some((user.clone(), Arc::new(login)))
        };
        let admitted = match self.name {
            Some(name) => admit(name),
            None => claimed().chain([DEFAULT_USER]).find_map(admit),
        };
        admitted.ok_or(Refusal::User)
    }
}

impl Attempt {
    /// Returns the user, if the login has succeeded.
    pub fn user(&self) -> Option<&Arc<User>> {
        self.named.as_ref().filter(|_| self.result.is_ok())
    }

    pub fn token(&self) -> Option<&Arc<TokenLogin>> {
        self.result.as_ref().ok()?.as_ref()
    }

    /// Completes the record of a client as that of this login.
    pub fn describe(&self, record: Record) -> Record {
        Record {
            event: Event::Login,
            user: self.named.as_ref().map(|user| text(&user.name)),
            subject: self.subject.clone(),
            method: Some(if self.is_token { "token" } else { "password" }),
            result: self
                .result
                .as_ref()
                .map_or(Outcome::Denied, |_| Outcome::Ok),
            reason: self.result.as_ref().err().map(|it| (*it).to_owned()),
            ..record
        }
    }
}

impl Node {
    /// Decides a login without waiting. It verifies a token on the calling thread, which must not be a worker.
    pub fn log_in_at_once(&self, presented: Presented<'_>) -> Attempt {
        let params = self.params();
        let verify = || self.tokens.verify(presented.password, &params, now_ms());
        let verdict = presented.is_token(&params).then(verify);
        if matches!(&verdict, Some(Err(refused)) if refused.reason.may_need_new_keys()) {
            self.effects.emit(Effect::RefreshTokenKeys);
        }
        presented.decide(
            &self.accounts.acl(),
            &params,
            verdict.as_ref(),
            &self.token_logins,
        )
    }
}
