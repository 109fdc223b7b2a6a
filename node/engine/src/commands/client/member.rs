//! CLIENT RESERVE and CLIENT MEMBER, with which members and operator tools open their connections.

use almandine_acl::member::{self, MEMBER_USER};
use almandine_audit::{Event, Outcome, Record, text};
use almandine_catalog::CommandError;

use crate::cluster::Cluster;
use crate::commands::connection::record_auth_failure;
use crate::commands::{CommandResult, NodeCall, table};

/// The listener answers this command itself if the connection needs a reserved slot.
pub(super) fn reserve(call: &mut NodeCall<'_>) -> CommandResult {
    call.reply.ok();
    Ok(())
}

/// Replies with a challenge, or checks the answer to the last one. `IS id` checks which node this is, without a login.
pub(super) fn login(call: &mut NodeCall<'_>) -> CommandResult {
    let view = call.cluster.cluster_view();
    let view = view.ok_or(CommandError::new("ERR This node is in no cluster or group"))?;
    let myself = view.myself;
    match call.args.len() {
        2 => challenge(call),
        3 => {
            let challenge = call.session.challenge.take().map(|it| it.to_string());
            let protection = call.services.cluster().and_then(Cluster::protection);
            let is_valid = |it: &String| {
                let (protection, proof) = (protection.as_deref(), call.args.at(2));
                member::is_valid(call.params, protection, myself, it.as_bytes(), proof)
            };
            let user = challenge
                .filter(is_valid)
                .and_then(|_| member::user(table::index()));
            call.services.audit().add(|| Record {
                // Members log in to each other for every rehearsal.
                event: user.as_ref().map_or(Event::Login, |_| Event::Inspection),
                user: Some(text(MEMBER_USER)),
                command: Some(call.command.name),
                method: Some("cluster-secret"),
                result: user.as_ref().map_or(Outcome::Denied, |_| Outcome::Ok),
                ..call.session.client.audit_record()
            });
            let Some(user) = user else {
                record_auth_failure(call, MEMBER_USER);
                return Err(CommandError::new(
                    "WRONGPASS invalid proof of the cluster secret",
                ));
            };
            call.session.login.set_member(user);
            call.session.client.profile().user = MEMBER_USER.to_vec();
            call.reply.ok();
            Ok(())
        }
        4 if call.args.is(2, "is") => {
            if call.args.at(3) != myself.to_hex().as_bytes() {
                return Err(CommandError::new("WRONGNODE Another node has this address"));
            }
            call.reply.ok();
            Ok(())
        }
        _ => Err(CommandError::SYNTAX),
    }
}

fn challenge(call: &mut NodeCall<'_>) -> CommandResult {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes)
        .map_err(|error| CommandError::text(format!("ERR Cannot create a challenge: {error}")))?;
    let challenge = u128::from_be_bytes(bytes);
    call.session.challenge = Some(challenge);
    call.reply.simple(&challenge.to_string());
    Ok(())
}
