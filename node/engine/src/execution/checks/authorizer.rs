//! Checks requests against the ACL rules of their user, and records denials in the ACL log.

use almandine_acl::{Access, Context, Denial, Event, Reason, Request};
use almandine_catalog::{Args, CommandId};

use crate::clients::session::Session;
use crate::commands::client::describe;
use crate::commands::table;
use crate::execution::Core;
use crate::node::Node;

/// The part of an `Engine`, the state of one command thread, that ACL checks read.
pub(in crate::execution) struct Authorizer<'a> {
    node: &'a Node,
    db_count: usize,
    now_ms: i64,
}

impl Core {
    #[inline]
    pub(in crate::execution) fn authorizer(&self) -> Authorizer<'_> {
        Authorizer {
            node: &self.node,
            db_count: self.keyspace.dbs.count(),
            now_ms: self.keyspace.now_ms,
        }
    }
}

impl Authorizer<'_> {
    /// Picks up changes to the ACL rules of the client's user. Closes the connection if the user has been deleted.
    #[inline]
    pub(in crate::execution) fn refresh_auth(&self, session: &mut Session) {
        if !session.login.refresh(&self.node.accounts) && !session.closing {
            session.client.kill();
        }
    }

    /// Checks a command against the current ACL rules, which may have changed since the request was admitted.
    ///
    /// # Errors
    /// Returns the reason for the denial.
    pub(in crate::execution) fn recheck(
        &self,
        id: CommandId,
        args: Args<'_>,
        session: &mut Session,
        context: Context,
    ) -> Result<(), Denial> {
        self.refresh_auth(session);
        match session.login.access() {
            Access::Full => Ok(()),
            Access::Limited => self.check(id, args, session, context),
            Access::None => Err(Denial {
                reason: Reason::Command,
                arg_index: 0,
            }),
        }
    }

    /// Whether an authenticated client may run a command outside a transaction. Logs nothing.
    #[inline]
    pub(in crate::execution) fn permits(
        &self,
        id: CommandId,
        args: Args<'_>,
        session: &Session,
    ) -> bool {
        let (db, db_count) = (session.db, self.db_count);
        session.login.access() == Access::Full
            || session
                .login
                .user()
                .check(&Request {
                    id,
                    args,
                    db,
                    db_count,
                })
                .is_ok()
    }

    /// Checks a command against the ACL rules of the client's user, and logs a denial.
    pub(in crate::execution) fn check(
        &self,
        id: CommandId,
        args: Args<'_>,
        session: &Session,
        context: Context,
    ) -> Result<(), Denial> {
        let transaction = session.transaction.as_ref();
        let request = Request {
            id,
            args,
            db: transaction.and_then(|queue| queue.db).unwrap_or(session.db),
            db_count: self.db_count,
        };
        let permitted = session.login.user().check(&request);
        if let Err(denial) = permitted {
            self.log_denial(denial, request, session, context);
        }
        permitted
    }

    #[cold]
    fn log_denial(
        &self,
        denial: Denial,
        request: Request<'_>,
        session: &Session,
        context: Context,
    ) {
        let object = match denial.arg_index {
            0 => table::entry(request.id).name.as_bytes(),
            at => request.args.get(at).unwrap_or_default(),
        };
        let bytes = request.args.from(0).map(<[u8]>::len).sum();
        let client = &session.client;
        client.set_last_command(request.id);
        let event = Event {
            reason: Some(denial.reason),
            context,
            object: object.to_vec(),
            user: session.login.user().name.clone(),
            client: describe(client, &client.profile(), self.now_ms, bytes),
            at_ms: self.now_ms,
        };
        self.node
            .record_denial(event, (table::entry(request.id).name, request.db), client);
    }
}
