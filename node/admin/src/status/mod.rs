//! `almandine status`.

use crate::client::Target;
use crate::deployment::Deployment;
use crate::output;

#[derive(Debug, clap::Args)]
pub struct Flags {
    #[command(flatten)]
    target: Target,
}

pub(crate) fn run(flags: &Flags) -> anyhow::Result<()> {
    let deployment = Deployment::discover(&flags.target.connector()?, &flags.target.node)?;
    let rows = deployment
        .nodes
        .iter()
        .map(|node| vec![node.address.to_string(), node.role.to_string()]);
    output::line(output::table(&["ADDRESS", "ROLE"], rows));
    Ok(())
}
