//! The parameters of a node that concern its databases.

use almandine_catalog::params::{DATABASE_LIMITS, DATABASE_POLICIES, Params};
use anyhow::{Context, Result, anyhow};

use super::Node;
use crate::client::{Connector, Fields};

const NAMES: [&str; 4] = [
    "maxmemory-policy",
    "databases",
    DATABASE_POLICIES,
    DATABASE_LIMITS,
];

/// Changes a parameter as CONFIG SET would.
pub(crate) fn assign(params: &mut Params, name: &str, value: &str) -> Result<()> {
    let (param, _) = Params::find(name.as_bytes()).context("no such parameter")?;
    let result = param.set(params, &[value.as_bytes()]);
    result.map_err(|error| anyhow!("{name}: {error}"))
}

/// The other parameters keep their defaults.
pub(crate) fn read_settings(connector: &Connector, node: &Node) -> Result<Params> {
    let mut connection = connector.connect(&node.address)?;
    let reply = connection.call(&[&["CONFIG", "GET"], &NAMES[..]].concat())?;
    let mut params = Params::default();
    for (name, value) in Fields::from_pairs(reply).iter() {
        assign(&mut params, name, value)
            .with_context(|| format!("{node} has an unknown setting"))?;
    }
    Ok(params)
}
