//! Starts one comparison on a replica and waits for its findings.

use std::thread;
use std::time::{Duration, Instant};

use almandine_protocol::Value;
use anyhow::{Context, Result, ensure};
use indicatif::ProgressBar;

use super::Pair;
use super::report::{Comparison, Sample};
use crate::client::{Connector, field};

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Fails if the run is interrupted, or makes no progress for `timeout`.
pub(super) fn compare(
    connector: &Connector,
    pair: Pair<'_>,
    timeout: Duration,
    bar: &ProgressBar,
) -> Result<Comparison> {
    let mut connection = connector.connect(&pair.replica.address)?;
    let unexpected = || format!("{} sent an unexpected reply", pair.replica);
    let run = connection.call(&["REPLCONF", "VERIFY", "START"])?;
    let run = run.integer().and_then(|run| u64::try_from(run).ok());
    let run = run.with_context(unexpected)?;
    let (mut shown, mut last_probes, mut progressed_at) = (0, None, Instant::now());
    loop {
        let status = connection.call(&["REPLCONF", "VERIFY", "STATUS"])?;
        if number(&status, "finished-run").with_context(unexpected)? >= run {
            let findings = field(&status, "findings").filter(|it| !it.is_null());
            let findings = findings.context("its link to the primary was lost")?;
            return parse(pair, findings).with_context(unexpected);
        }
        let keys = number(&status, "current-keys").with_context(unexpected)?;
        bar.inc(keys.saturating_sub(std::mem::replace(&mut shown, keys)));
        let probes = number(&status, "probes");
        if std::mem::replace(&mut last_probes, probes) != probes {
            progressed_at = Instant::now();
        }
        ensure!(
            progressed_at.elapsed() <= timeout.max(Duration::from_secs(1)),
            "its primary does not answer"
        );
        thread::sleep(POLL_INTERVAL);
    }
}

fn number(reply: &Value, name: &str) -> Option<u64> {
    field(reply, name)?.integer()?.try_into().ok()
}

fn parse(pair: Pair<'_>, findings: &Value) -> Option<Comparison> {
    let range = |text: &str| {
        let (first, last) = text.split_once('-')?;
        Some([first.parse().ok()?, last.parse().ok()?])
    };
    let sample = |sample: Value| {
        let [db, key, kind] = <[Value; 3]>::try_from(sample.elements()?).ok()?;
        Some(Sample {
            db: db.integer()?,
            key: key.bytes()?.escape_ascii().to_string(),
            difference: kind.text()?,
        })
    };
    let slots = field(findings, "slots")?.text()?;
    let samples = field(findings, "samples")?.clone().elements()?;
    Some(Comparison {
        replica: pair.replica.address.clone(),
        primary: match pair.primary {
            Some(primary) => primary.address.clone(),
            None => pair.replica.get("site_peer")?.parse().ok()?,
        },
        across_sites: pair.primary.is_none(),
        keys: number(findings, "keys")?,
        differing_keys: number(findings, "differing-keys")?,
        functions_differ: number(findings, "functions-differ")? != 0,
        slots: slots.split_whitespace().map(range).collect::<Option<_>>()?,
        samples: samples.into_iter().map(sample).collect::<Option<_>>()?,
    })
}
