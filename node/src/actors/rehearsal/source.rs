//! Reads the capabilities of a Redis or Valkey source, and whether a switch could fence it. It changes nothing there.

use std::collections::BTreeSet;
use std::io;

use almandine_acl::{AclSnapshot, Defaults};
use almandine_catalog::params::{Params, Successor};
use almandine_cluster::site::parse_users;
use almandine_cluster::topology::{SettingKind, Site};
use almandine_engine::commands::table;
use almandine_engine::node::Node;
use almandine_health::{Capabilities, UserLogins};
use almandine_journal::replication::requirements;
use almandine_protocol::{Value, info_field};

use super::site::Answer;
use crate::actors::site_link::{Client, accept};

pub(super) async fn ask(client: &mut Client, node: &Node, site: &Site) -> io::Result<Answer> {
    let [info, search, config, users] = client
        .pipeline([
            &[b"INFO"],
            &[b"INFO", b"search"],
            &[b"CONFIG", b"GET", b"*"],
            &[b"ACL", b"LIST"],
        ])
        .await?;
    let info = [accept(info)?, accept(search)?].map(|it| it.text().unwrap_or_default());
    let number = |name| {
        let field = info.iter().find_map(|it| info_field(it, name));
        field.and_then(|it| it.parse::<u64>().ok()).unwrap_or(0)
    };
    let (own, config) = (node.params(), accept(config).map(words));
    let params = adopt(&own, config.as_deref().unwrap_or_default());
    let (acl, users) = read_users(node, site, &words(accept(users)?));
    let name = match own.standby_user.as_str() {
        "" => "default",
        name => name,
    };
    let may_fence = acl
        .user(name.as_bytes())
        .is_none_or(|it| it.may_call(&[b"config", b"set", b"min-replicas-to-write", b"0"]));
    let fence_obstacle = match config {
        Err(error) => Some(format!("it refuses CONFIG GET: {error}")),
        Ok(_) if !may_fence => Some(format!("its user {name} may not run CONFIG SET")),
        Ok(_) if params.min_replicas_max_lag == 0 => {
            Some("its min-replicas-max-lag is 0".to_owned())
        }
        Ok(_) => None,
    };
    let used = number("used_memory").saturating_sub(number("mem_not_counted_for_evict"));
    let capabilities = Capabilities {
        memory: (used, number("maxmemory")),
        clients: (number("connected_clients"), params.maxclients as u64),
        indexes: number("search_number_of_indexes"),
        users,
        ..requirements::configured(&params)
    };
    Ok(Answer {
        capabilities: Some(capabilities),
        fence_obstacle,
    })
}

fn words(reply: Value) -> Vec<Vec<u8>> {
    let elements = reply.elements().unwrap_or_default();
    Vec::from_iter(elements.iter().filter_map(Value::bytes).map(Vec::from))
}

/// Returns the source's parameters. Those that it lacks, or that have a value which Almandine lacks, stay as in `own`.
fn adopt(own: &Params, config: &[Vec<u8>]) -> Params {
    let mut params = own.clone();
    for [name, value] in config.as_chunks().0 {
        if let Some((param, _)) = Params::find(name)
            && param.successor != Successor::Free
            && param.set(&mut params, &[value]).is_err()
        {
            let _ = param.set(&mut params, &[&param.source(own)]);
        }
    }
    params
}

/// Applies the `lines` of ACL LIST to a copy of this node's users, so that both are written in the same way. A user that
/// cannot be applied has no login.
fn read_users(node: &Node, site: &Site, lines: &[Vec<u8>]) -> (AclSnapshot, Vec<UserLogins>) {
    let settings = Vec::from_iter(parse_users(lines));
    let mut acl = AclSnapshot::clone(&node.accounts.acl());
    let defaults = Defaults::from_params(&node.params(), table::index());
    let failures = acl.overlay(settings.iter().map(|(key, it)| (key, it)), defaults);
    let name = |bytes: &[u8]| bytes.escape_ascii().to_string();
    let failed = failures
        .iter()
        .filter(|(key, _)| key.kind == SettingKind::User);
    let mut users = Vec::from_iter(failed.map(|(key, _)| UserLogins {
        name: name(&key.name),
        logins: Vec::new(),
    }));
    let at_source = settings.iter().filter(|(key, _)| {
        key.kind == SettingKind::User && failures.iter().all(|(failed, _)| failed != key)
    });
    let at_source = BTreeSet::from_iter(at_source.map(|(key, _)| name(&key.name)));
    let logins = acl.logins(&site.login_salt(), |_, _| false);
    users.extend(logins.into_iter().filter(|it| at_source.contains(&it.name)));
    (acl, users)
}
