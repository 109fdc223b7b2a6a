//! The first pass, which writes the keys.

use std::collections::BTreeMap;

use almandine_protocol::Value;
use anyhow::{Result, bail, ensure};

use super::checkpoint::Checkpoint;
use super::content::{Kind, Table};
use super::geo::Geo;
use super::reader::{Bytes, Key, Product, Reader, error_text, groups, push};
use super::source::{Shard, SourceLink, key_count};
use crate::loader::{Job, Loader};
use crate::output::{self, Unit};

/// A larger collection is read in parts, because DUMP would block the source and RESTORE the target.
const DUMP_BYTES_MAX: u64 = 1 << 20;
/// Bounds the memory for reasons. Verification reports further keys too, but only as missing or different.
const REASONS_MAX: usize = 100_000;

/// Why keys were not copied, by database and name.
pub(super) type Reasons = BTreeMap<(u32, Bytes), String>;

#[derive(Default)]
pub(super) struct Summary {
    pub(super) dumped: u64,
    pub(super) rebuilt: u64,
    pub(super) kept: u64,
    pub(super) reasons: Reasons,
}

/// Returns the keys that the target does not have.
pub(super) fn absent(loader: &mut Loader, db: u32, names: Vec<Bytes>) -> Result<Vec<Bytes>> {
    let replies = Reader::new(loader, db).each("EXISTS", &names)?;
    if let Some(error) = replies.iter().find_map(error_text) {
        bail!("the target replied: {error}");
    }
    let absent = names
        .into_iter()
        .zip(replies)
        .filter(|(_, reply)| reply.integer() == Some(0));
    Ok(absent.map(|(name, _)| name).collect())
}

pub(super) fn run(
    shards: &[Shard],
    loader: &mut Loader,
    checkpoint: &mut Checkpoint,
    replaces: bool,
    geo: &Geo,
) -> Result<Summary> {
    let mut copier = Copier {
        loader,
        checkpoint,
        replaces,
        geo,
        summary: Summary::default(),
    };
    copier.delete_unfinished()?;
    let bar = output::progress("Copying", key_count(shards), Unit::Keys);
    for shard in shards {
        for &db in shard.databases.keys() {
            let mut scan_name = format!("{} db={db} replace={replaces}", shard.identity());
            scan_name.extend(geo.patterns.iter().map(|pattern| format!(" geo={pattern}")));
            let (cursor, mut scanned) = copier
                .checkpoint
                .scans
                .get(&scan_name)
                .cloned()
                .unwrap_or_default();
            bar.inc(scanned);
            let mut scan = shard.scan(db, cursor)?;
            while let Some(names) = scan.next_page()? {
                let count = names.len() as u64;
                copier.copy(&mut scan.reader, names)?;
                scanned = scanned.saturating_add(count);
                copier
                    .checkpoint
                    .scans
                    .insert(scan_name.clone(), (scan.cursor.clone(), scanned));
                copier.checkpoint.save()?;
                bar.inc(count);
            }
        }
    }
    Ok(copier.summary)
}

struct Copier<'a> {
    loader: &'a mut Loader,
    checkpoint: &'a mut Checkpoint,
    replaces: bool,
    geo: &'a Geo,
    summary: Summary,
}

impl Copier<'_> {
    fn copy(&mut self, source: &mut Reader<SourceLink>, mut names: Vec<Bytes>) -> Result<()> {
        if !self.replaces {
            let count = names.len();
            names = absent(self.loader, source.db, names)?;
            self.summary.kept += (count - names.len()) as u64;
        }
        let described = source.measure(&names)?;
        for (name, reason) in described.failures {
            self.fail(source.db, &name, reason);
        }
        for group in groups(&described.keys) {
            let (small, mut rest): (Vec<_>, Vec<_>) =
                group.into_iter().partition(|key| match key.kind {
                    Kind::Other(_) => true,
                    // Redis's DUMP omits rules.
                    Kind::TimeSeries => false,
                    Kind::String if source.product == Product::Garnet => false,
                    Kind::Table(Table::Zset) if self.geo.matches(&key.name) => false,
                    _ => key.size <= DUMP_BYTES_MAX,
                });
            rest.extend(self.restore(source, small)?);
            self.rebuild(source, &rest)?;
        }
        Ok(())
    }

    /// Copies keys with DUMP and RESTORE, and returns those for which either failed.
    fn restore<'k>(
        &mut self,
        source: &mut Reader<SourceLink>,
        keys: Vec<&'k Key>,
    ) -> Result<Vec<&'k Key>> {
        let (mut jobs, mut sent, mut rest) = (Vec::new(), Vec::new(), Vec::new());
        let payloads = source.each("DUMP", keys.iter().map(|key| &key.name))?;
        for (key, payload) in keys.into_iter().zip(payloads) {
            match payload {
                Value::Bulk(payload) if payload.len() <= self.loader.limits().argument_max => {
                    let expiry = key.expiry.map_or(0, |expiry| expiry.unix_ms).to_string();
                    let mut args = vec![expiry.as_bytes(), &payload, b"ABSTTL"];
                    args.extend(self.replaces.then_some(b"REPLACE".as_slice()));
                    let mut job = Job::new(source.db, &key.name);
                    push(&mut job, "RESTORE", &args);
                    jobs.push(job);
                    sent.push(key);
                }
                // Nil does not prove that the key is gone: Garnet returns it for every collection.
                _ => rest.push(key),
            }
        }
        for (key, error) in sent.into_iter().zip(self.write(&jobs)?) {
            match error {
                None => self.summary.dumped += 1,
                Some(error) if error.starts_with("BUSYKEY") => self.summary.kept += 1,
                Some(_) => rest.push(key),
            }
        }
        Ok(rest)
    }

    /// Copies keys with ordinary commands.
    fn rebuild(&mut self, source: &mut Reader<SourceLink>, keys: &[&Key]) -> Result<()> {
        let (db, mut jobs) = (source.db, Vec::new());
        for (key, content) in keys.iter().zip(source.contents(keys)?) {
            let Some(content) = content.transpose() else {
                continue;
            };
            // A key of an unknown type has been read as JSON, in vain.
            if let (Err(_), Kind::Other(kind)) = (&content, &key.kind) {
                let reason = format!("type {kind} needs a DUMP that the target can restore");
                self.fail(db, &key.name, reason);
                continue;
            }
            let mut job = Job::new(db, &key.name);
            let prepared = content
                .map(|mut content| {
                    // Verification converts the value again, and reports any failure.
                    let _ = self.geo.convert(&key.name, &mut content);
                    content.write(key.expiry, &mut job)
                })
                .and_then(|()| {
                    self.loader
                        .limits()
                        .check(&job)
                        .map_err(|error| error.to_string())
                });
            match prepared {
                Ok(()) => jobs.push(job),
                Err(reason) => self.fail(db, &key.name, reason),
            }
        }
        if jobs.is_empty() {
            return Ok(());
        }
        self.checkpoint.unfinished = jobs.iter().map(|job| (db, job.key.clone())).collect();
        self.checkpoint.save()?;
        let errors = self.write(&jobs)?;
        self.checkpoint.unfinished.clear();
        for (job, error) in jobs.into_iter().zip(errors) {
            match error {
                None => self.summary.rebuilt += 1,
                Some(error) => {
                    self.fail(db, &job.key, format!("the target replied: {error}"));
                    self.checkpoint.unfinished.push((db, job.key));
                }
            }
        }
        self.delete_unfinished()
    }

    /// Returns the first error of each job. Fails if the target would refuse the following keys too.
    fn write(&mut self, jobs: &[Job]) -> Result<Vec<Option<String>>> {
        let replies = self.loader.execute(jobs)?;
        let errors: Vec<_> = replies
            .iter()
            .map(|replies| replies.iter().find_map(error_text))
            .collect();
        for error in errors.iter().flatten() {
            let is_fatal = ["OOM", "MISCONF", "NOPERM"]
                .iter()
                .any(|code| error.starts_with(code));
            ensure!(!is_fatal, "the target replied: {error}");
        }
        Ok(errors)
    }

    /// Deletes partly written keys, which would otherwise pass for the target's own data.
    fn delete_unfinished(&mut self) -> Result<()> {
        for (db, name) in self.checkpoint.unfinished.drain(..) {
            let mut job = Job::new(db, &name);
            job.push(&[b"UNLINK", &name]);
            self.loader.write(job)?;
        }
        self.loader.flush()?;
        self.checkpoint.save()
    }

    fn fail(&mut self, db: u32, name: &[u8], reason: String) {
        if self.summary.reasons.len() < REASONS_MAX {
            self.summary.reasons.insert((db, name.to_vec()), reason);
        }
    }
}
