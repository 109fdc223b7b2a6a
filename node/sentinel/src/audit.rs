//! Reports the requests of the Sentinel port to the data node's audit log.

use almandine_audit::{Event, Outcome, Record, Via, event_of};
use almandine_catalog::{Args, Command, Handlers};
use almandine_engine::node::Node;

use super::PortClient;

impl PortClient {
    pub(super) fn audit_record(&self) -> Record {
        Record {
            user: self.user.clone(),
            via: Some(Via::Sentinel),
            ..self.session.client.audit_record()
        }
    }
}

/// Reports a request other than a login.
pub(super) fn report(
    data_node: &Node,
    (command, args): (&Command<impl Handlers>, Args<'_>),
    client: &PortClient,
    reply: &[u8],
) {
    let event = event_of(command, args);
    // The arity is checked before the login, and only the records of denials are merged.
    let is_stranger = event.is_some() && !client.is_trusted && reply.starts_with(b"-");
    if is_stranger || reply.starts_with(b"-NOAUTH") {
        data_node.audit.add(|| Record {
            event: Event::Denial,
            command: Some(command.name),
            result: Outcome::Denied,
            reason: Some("noauth".to_owned()),
            ..client.audit_record()
        });
    } else if event.is_some() {
        let record = client.audit_record().with_reply(reply);
        data_node.record_request((command, args), event, record);
    }
}
