//! Finds a primary from the addresses that the operator gave.

use anyhow::{Context, Result, bail, ensure};

use super::entry::Entry;
use super::session::Routing;
use crate::client::{Address, Connection, Connector};

/// Bounds the walk along replication links, which can form a cycle.
const HOPS_MAX: usize = 8;

/// Opens a connection as the session's user, in either protocol.
type Login<'a> = &'a dyn Fn(&Address) -> Result<Connection>;

/// Returns the first of the given nodes that is a primary, or else the primary that one of them names. `refuser` has
/// just refused a write, whatever role it claims.
pub(super) fn find(
    connector: &Connector,
    login: Login<'_>,
    routing: &Routing,
    refuser: Option<&Address>,
) -> Result<Address> {
    let (mut others, mut failures) = (Vec::new(), Vec::new());
    // The given addresses come first: the announced ones may be unreachable from here, and an application's user may
    // not be allowed to read them.
    for address in connector.given_nodes() {
        match visit(login, address) {
            Ok((_, true)) if Some(address) != refuser => return Ok(address.clone()),
            Ok((connection, _)) => others.push(connection),
            Err(error) => failures.push(format!("{error:#}")),
        }
    }
    for connection in others {
        match follow(login, routing, connection) {
            Ok(address) => return Ok(address),
            Err(error) => failures.push(format!("{error:#}")),
        }
    }
    failures.dedup();
    bail!("no primary was found: {}", failures.join("; "))
}

/// Connects, and returns whether the node acts as a primary. No ACL rule can deny HELLO.
fn visit(login: Login<'_>, address: &Address) -> Result<(Connection, bool)> {
    let mut connection = login(address)?;
    let hello = Entry::new(connection.call(&["HELLO"])?);
    let is_primary = hello.text("role").as_deref() == Some("master");
    Ok((connection, is_primary))
}

fn follow(login: Login<'_>, routing: &Routing, mut connection: Connection) -> Result<Address> {
    for _ in 0..HOPS_MAX {
        let info = connection.fields(&["INFO", "replication"])?;
        // A standby group's primary is a replica too, but its source is another deployment.
        if info.get("replication_group").is_some() {
            let primary = of_group(&mut connection)?;
            return visit(login, &primary).map(|_| primary);
        }
        // So is that of a standby cluster's shard, and only a primary has a link to the other site.
        if info.get("site_link").is_some() {
            return Ok(connection.address().clone());
        }
        let (Some(host), Some(port)) = (info.get("master_host"), info.get("master_port")) else {
            return Ok(connection.address().clone());
        };
        let upstream = Address::announced(&format!("[{host}]:{port}"), connection.address())?;
        // Without failover, a replica and its primary may be different deployments, as during a migration.
        ensure!(
            *routing == Routing::Primary,
            "{} replicates from {upstream}, which is used only with --primary",
            connection.address()
        );
        connection = login(&upstream)?;
        let server = connection.fields(&["INFO", "server"])?;
        ensure!(
            server.get("almandine_version").is_some(),
            "{upstream} is not an Almandine node"
        );
    }
    bail!("{} replicates in a cycle", connection.address())
}

fn of_group(connection: &mut Connection) -> Result<Address> {
    let members = Entry::new(connection.call(&["CLUSTER", "VOTERS"])?).take_list("members");
    let address =
        members
            .iter()
            .find_map(|line| match Vec::from_iter(line.text()?.split(' '))[..] {
                [_, address, "primary", ..] => {
                    Address::announced(address, connection.address()).ok()
                }
                _ => None,
            });
    address.with_context(|| format!("{} knows no primary", connection.address()))
}
