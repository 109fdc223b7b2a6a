//! `almandine database list`.

use almandine_catalog::params::kind::Keywords;
use anyhow::{Context, Result, ensure};
use serde::Serialize;

use crate::client::Target;
use crate::deployment::{DatabaseRow, Deployment, Mode, Usage, Usages, optional, read_settings};
use crate::output;

const USAGE_COLUMNS: [&str; 6] = ["MEMORY", "LIMIT", "POLICY", "EVICTED", "HITS", "MISSES"];

#[derive(Debug, clap::Args)]
pub struct ListFlags {
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    target: Target,
}

#[derive(Debug, Serialize)]
struct Row {
    #[serde(flatten)]
    database: DatabaseRow,
    #[serde(flatten)]
    usage: Usage,
    /// `None` without a limit.
    maxmemory: Option<u64>,
    /// `None` if the user may not read the parameters.
    maxmemory_policy: Option<&'static str>,
    /// Whether that is the server's policy, and so changes with it.
    inherits_policy: bool,
}

impl Row {
    fn cells(&self) -> Vec<String> {
        let mut cells = self.database.cells();
        cells.extend([
            output::bytes(self.usage.bytes),
            self.maxmemory.map_or("-".to_owned(), output::bytes),
            match self.maxmemory_policy {
                Some(policy) if self.inherits_policy => format!("{policy} (default)"),
                policy => policy.unwrap_or("-").to_owned(),
            },
            self.usage.evicted_keys.to_string(),
            self.usage.hits.to_string(),
            self.usage.misses.to_string(),
        ]);
        cells
    }
}

pub(super) fn list(flags: &ListFlags) -> Result<()> {
    let connector = flags.target.connector()?;
    let deployment = Deployment::survey(&connector, &connector.seed)?;
    let informant = deployment.informant().context("no node is reachable")?;
    let params = optional(read_settings(&connector, informant))?;
    let usages = Usages::read(&connector, &deployment)?;
    let has_settings = |db| {
        let mut all = params.iter();
        all.any(|it| {
            it.database_maxmemory_policy.contains_key(&db)
                || it.database_maxmemory.contains_key(&db)
        })
    };
    // Outside a cluster there can be far more databases than are in use.
    let numbers = match deployment.mode {
        Mode::Cluster => Vec::from_iter(0..deployment.database_count()),
        _ => Vec::from_iter(
            usages
                .iter()
                .map(|(db, _)| db)
                .filter(|&db| db == 0 || has_settings(db) || usages.get(db).bytes > 0),
        ),
    };
    let rows = Vec::from_iter(numbers.into_iter().map(|db| Row {
        database: deployment.database(db),
        usage: usages.get(db),
        maxmemory: (params.as_ref()).and_then(|it| it.database_maxmemory.get(&db).copied()),
        maxmemory_policy: params.as_ref().map(|it| it.policy_of(db).keyword()),
        inherits_policy:
            (params.as_ref()).is_none_or(|it| !it.database_maxmemory_policy.contains_key(&db)),
    }));
    if flags.json {
        output::json(&rows);
    } else {
        let header = [&DatabaseRow::COLUMNS[..], &USAGE_COLUMNS].concat();
        output::line(output::table(&header, rows.iter().map(Row::cells)));
    }
    let unreachable = Vec::from_iter(deployment.primaries().filter(|it| it.info.is_err()));
    ensure!(
        unreachable.is_empty(),
        "the keys of {} are not counted; see `almandine status`",
        output::list(&unreachable)
    );
    Ok(())
}
