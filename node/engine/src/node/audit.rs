//! Adds clients' logins, denials and commands to the audit log, and their orders to the history.

use almandine_acl::Context;
use almandine_audit::{AuditLog, Event, Outcome, Policy, Record, Via, order_of, summary, text};
use almandine_catalog::params::Params;
use almandine_catalog::{Args, Command, CommandIndex, Handlers};
use almandine_resources::moment::now_ms;

use super::Node;
use crate::clients::Client;

#[derive(Debug)]
pub struct Audit {
    pub(crate) policy: Policy,
    /// `None` without `audit-log` and `audit-syslog`.
    pub log: Option<AuditLog>,
}

impl Audit {
    pub(super) fn new(params: &Params, commands: &CommandIndex) -> Audit {
        Audit {
            policy: Policy::new(params, commands),
            log: params.has_audit_log().then(AuditLog::default),
        }
    }

    /// Calls `record` only if the node has an audit log.
    pub fn add(&self, record: impl FnOnce() -> Record) {
        if let Some(log) = &self.log {
            let at_ms = now_ms();
            log.add(Record { at_ms, ..record() });
        }
    }

    /// Records the login of a client whose certificate names `user`.
    pub fn add_certificate_login(&self, client: &Client, user: &[u8], via: Via) {
        self.add(|| Record {
            event: Event::Login,
            user: Some(text(user)),
            via: Some(via),
            method: Some("certificate"),
            ..client.audit_record()
        });
    }
}

impl Client {
    /// Starts a record about this client. It locks the profile.
    pub fn audit_record(&self) -> Record {
        let profile = self.profile();
        Record {
            user: Some(text(&profile.user)),
            subject: profile.token.as_ref().map(|it| it.subject.clone()),
            client: Some(text(self.peer.as_bytes())),
            client_id: Some(self.id),
            client_name: (!profile.name.is_empty()).then(|| text(&profile.name)),
            via: Some(if self.is_forwarded {
                Via::Endpoint
            } else {
                Via::Data
            }),
            ..Record::default()
        }
    }
}

/// Returns the `context` of a command, which a client's own request lacks.
pub(crate) fn context_name(context: Context) -> Option<&'static str> {
    (context != Context::TopLevel).then(|| context.name())
}

impl Node {
    /// Records a denied request in the ACL log and the audit log.
    pub(crate) fn record_denial(
        &self,
        event: almandine_acl::Event,
        (command, db): (&'static str, usize),
        client: &Client,
    ) {
        self.audit.add(|| Record {
            event: Event::Denial,
            command: Some(command),
            keys: Vec::from_iter((event.object != command.as_bytes()).then(|| text(&event.object))),
            db: Some(db),
            context: context_name(event.context),
            result: Outcome::Denied,
            reason: Some(event.reason_name().to_owned()),
            ..client.audit_record()
        });
        self.accounts
            .record_denial(event, self.params().acllog_max_len);
    }

    /// Records a request that has run, blocked or failed. `record` has its client and its result, and `event` is `None` if
    /// only the history may list it.
    pub fn record_request(
        &self,
        (command, args): (&Command<impl Handlers>, Args<'_>),
        event: Option<Event>,
        record: Record,
    ) {
        let order = order_of(command.name, args).filter(|_| record.result != Outcome::Error);
        if let Some(order) = order {
            self.record_order(order, &record, summary(command.name, args));
        }
        if let Some(event) = event {
            self.audit
                .add(|| Record { event, ..record }.with_request(command, args));
        }
    }
}
