//! The second pass, which compares every key of the source with the target. It alone decides whether the import
//! succeeded, so it also covers what an earlier, interrupted run has copied.

use std::collections::BTreeMap;

use anyhow::Result;

use super::content::{Content, Kind, Table};
use super::copy::Reasons;
use super::geo::Geo;
use super::reader::{Bytes, Key, Outcome, Product, Reader, groups};
use super::scan::Cursor;
use super::source::{Shard, SourceLink, is_garnet, key_count};
use crate::deployment::Mode;
use crate::loader::{Job, Loader};
use crate::output::{self, Unit};
use crate::time::Time;

/// Allows for the delay between PTTL and reading the local clock.
const TTL_TOLERANCE_MS: u64 = 10_000;
const GEO_WARNINGS_MAX: usize = 100;

#[derive(Default)]
pub(super) struct Summary {
    pub(super) equal: u64,
    /// Keys whose type and TTL are equal, and whose values cannot be compared.
    pub(super) opaque: u64,
    pub(super) failed: u64,
    /// Geo indexes that were converted completely.
    pub(super) converted: u64,
    /// Other keys that look like geo indexes, and the warnings for the first of them.
    pub(super) geo_like: u64,
    pub(super) geo_warnings: Vec<String>,
}

/// Prints each key that is missing or different.
pub(super) fn run(
    shards: &[Shard],
    loader: &mut Loader,
    reasons: &Reasons,
    geo: &Geo,
) -> Result<Summary> {
    let bar = output::progress("Verifying", key_count(shards), Unit::Keys);
    let mut summary = Summary::default();
    for shard in shards {
        for &db in shard.databases.keys() {
            let mut scan = shard.scan(db, Cursor::Start)?;
            let target = loader.deployment();
            let mut verifier = Verifier {
                is_sharded: target.mode == Mode::Cluster
                    && target
                        .homes()
                        .get(loader.limits().database_for(db))
                        .is_none(),
                target: Reader::new(&mut *loader, db),
                is_garnet: is_garnet(&shard.info),
                reasons,
                geo,
                summary: &mut summary,
            };
            // ETags are compared only if the source has them.
            if scan.reader.product != Product::Other {
                verifier.target.product = Product::Almandine;
            }
            while let Some(names) = scan.next_page()? {
                // A key or a field may expire between the two reads, so a difference has to show twice.
                let suspects = verifier.differences(&mut scan.reader, &names)?;
                let suspects: Vec<_> = suspects.into_iter().map(|(name, _)| name).collect();
                for (name, difference) in verifier.differences(&mut scan.reader, &suspects)? {
                    let label = Job::new(db, &name).label();
                    let reason = output::printable(reasons.get(&(db, name)).unwrap_or(&difference));
                    bar.suspend(|| output::line(format!("failed: {label}: {reason}")));
                    verifier.summary.failed += 1;
                }
                bar.inc(names.len() as u64);
            }
        }
    }
    Ok(summary)
}

struct Verifier<'a> {
    target: Reader<&'a mut Loader>,
    is_sharded: bool,
    is_garnet: bool,
    reasons: &'a Reasons,
    geo: &'a Geo,
    summary: &'a mut Summary,
}

type Read<'a> = (&'a Key, Outcome<Option<Content>>);

impl Verifier<'_> {
    fn differences(
        &mut self,
        source: &mut Reader<SourceLink>,
        names: &[Bytes],
    ) -> Result<Vec<(Bytes, String)>> {
        let (originals, copies) = (source.measure(names)?, self.target.describe(names)?);
        let unreadable: BTreeMap<_, _> = copies.failures.into_iter().collect();
        let copies: BTreeMap<_, _> = copies.keys.iter().map(|key| (&key.name, key)).collect();
        let mut differences = originals.failures;
        for group in groups(&originals.keys) {
            let present: Vec<&Key> = group
                .iter()
                .filter_map(|key| copies.get(&key.name).copied())
                .collect();
            let mut copied = present
                .iter()
                .copied()
                .zip(self.target.contents(&present)?)
                .peekable();
            for (key, content) in group.iter().zip(source.contents(&group)?) {
                let copy = copied.next_if(|(copy, _)| copy.name == key.name);
                if let Err(difference) = self.compare((key, content), copy) {
                    differences.push((
                        key.name.clone(),
                        unreadable.get(&key.name).cloned().unwrap_or(difference),
                    ));
                }
            }
        }
        Ok(differences)
    }

    fn compare(&mut self, (key, mut content): Read<'_>, copy: Option<Read<'_>>) -> Outcome<()> {
        let conversion = match &mut content {
            Ok(Some(content)) => self.geo.convert(&key.name, content),
            _ => Ok(()),
        };
        if content
            .as_ref()
            .is_ok_and(|content| content.as_ref().is_none_or(Content::is_empty))
        {
            return conversion;
        }
        let (copy, copied) = copy.ok_or("missing on the target")?;
        let has_same_expiry = match (key.expiry, copy.expiry) {
            (Some(a), Some(b)) if a.is_exact && b.is_exact => a.unix_ms == b.unix_ms,
            (Some(a), Some(b)) => a.unix_ms.abs_diff(b.unix_ms) <= TTL_TOLERANCE_MS,
            (a, b) => a.is_none() && b.is_none(),
        };
        if !has_same_expiry {
            return Err("the target has a different TTL".to_owned());
        }
        let is_other = matches!(key.kind, Kind::Other(_));
        if key.kind != copy.kind && !matches!(content, Ok(Some(Content::Json(_)))) {
            return Err("the target has a different type".to_owned());
        }
        if is_other && key.kind == copy.kind {
            if let Some(reason) = self.reasons.get(&(self.target.db, key.name.clone())) {
                return Err(reason.clone());
            }
            self.summary.opaque += 1;
            return Ok(());
        }
        let content = content.map_err(|error| format!("on the source, {error}"))?;
        if self.is_sharded
            && matches!(&content, Some(Content::TimeSeries(series)) if series.crosses_slots(&key.name))
        {
            return Err(
                "its rule cannot run between two slots; give both keys the same hash tag"
                    .to_owned(),
            );
        }
        let copied = copied.map_err(|error| format!("on the target, {error}"))?;
        if !copied
            .zip(content.as_ref())
            .is_some_and(|(copy, original)| copy.is_copy_of(original, Time::now().0))
        {
            return Err("the target has a different value".to_owned());
        }
        if self.is_garnet
            && matches!(&content, Some(Content::String(bytes)) if is_garnet_hyperloglog(bytes))
        {
            return Err("copied, but PFCOUNT cannot read Garnet's HyperLogLog format".to_owned());
        }
        conversion?;
        self.summary.equal += 1;
        if let Some(content) = content.filter(|_| self.is_garnet) {
            self.record_geo(key, &content);
        }
        Ok(())
    }

    fn record_geo(&mut self, key: &Key, content: &Content) {
        let summary = &mut *self.summary;
        summary.converted +=
            u64::from(key.kind == Kind::Table(Table::Zset) && self.geo.matches(&key.name));
        if let Some(warning) = self.geo.warning(self.target.db, &key.name, content) {
            summary.geo_like += 1;
            summary.geo_warnings.push(warning);
            summary.geo_warnings.truncate(GEO_WARNINGS_MAX);
        }
    }
}

/// Garnet derives its registers from the elements differently, so a converted value would count them again.
fn is_garnet_hyperloglog(bytes: &[u8]) -> bool {
    matches!(bytes, [0, 0, 0, 0 | 1, b'L', b'L', b'Y', b'H', ..])
}
