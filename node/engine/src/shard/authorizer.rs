//! Checks requests against the ACL rules of their user, and records denials in the ACL log.

use almandine_catalog::params::Params;
use almandine_catalog::{Args, CommandId};

use super::Shard;
use crate::acl::{Access, Accounts, Context, Denial, Event, Reason, Request};
use crate::clients::session::Session;
use crate::commands::client::describe;
use crate::commands::table;

/// The part of a shard that ACL checks read.
pub(super) struct Authorizer<'a> {
    accounts: &'a Accounts,
    params: &'a Params,
    db_count: usize,
    now_ms: i64,
}

impl Shard {
    #[inline]
    pub(super) fn authorizer(&self) -> Authorizer<'_> {
        Authorizer {
            accounts: &self.node.accounts,
            params: &self.params,
            db_count: self.dbs.count(),
            now_ms: self.now_ms,
        }
    }
}

impl Authorizer<'_> {
    /// Picks up changes to the ACL rules of the client's user. Closes the connection if the user has been deleted.
    #[inline]
    pub(super) fn look_at_login(&self, session: &mut Session) {
        if !session.login.look(self.accounts) && !session.closing {
            session.client.kill();
        }
    }

    /// Checks a command against the current ACL rules, which may have changed since the request was admitted.
    ///
    /// # Errors
    /// Returns the reason for the denial.
    pub(super) fn permit_now(
        &self,
        id: CommandId,
        args: Args<'_>,
        session: &mut Session,
        context: Context,
    ) -> Result<(), Denial> {
        self.look_at_login(session);
        match session.login.access() {
            Access::Full => Ok(()),
            Access::Limited => self.permit(id, args, session, context),
            Access::None => Err(Denial {
                reason: Reason::Command,
                at: 0,
            }),
        }
    }

    /// Checks a command against the ACL rules of the client's user, and logs a denial.
    pub(super) fn permit(
        &self,
        id: CommandId,
        args: Args<'_>,
        session: &Session,
        context: Context,
    ) -> Result<(), Denial> {
        let selects = session.transaction.as_ref();
        let request = Request {
            id,
            args,
            db: selects.and_then(|queue| queue.db).unwrap_or(session.db),
            db_count: self.db_count,
        };
        let permitted = session.login.user().check(&request);
        if let Err(denial) = permitted {
            self.note_denial(denial, request, session, context);
        }
        permitted
    }

    #[cold]
    fn note_denial(&self, denial: Denial, request: Request<'_>, session: &Session, by: Context) {
        let object = match denial.at {
            0 => table::entry(request.id).name.as_bytes(),
            at => request.args.get(at).unwrap_or_default(),
        };
        let bytes = request.args.from(0).map(<[u8]>::len).sum();
        let client = &session.client;
        client.runs(request.id);
        let event = Event {
            reason: Some(denial.reason),
            context: by,
            object: object.to_vec(),
            user: session.login.user().name.clone(),
            client: describe(client, &client.profile(), self.now_ms, bytes),
            at_ms: self.now_ms,
        };
        self.accounts.refused(event, self.params.acllog_max_len);
    }
}
