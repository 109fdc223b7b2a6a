//! Replays the requests of an AOF.

use std::ops::Range;
use std::path::{Path, PathBuf};

use almandine_catalog::Args;
use almandine_protocol::Span;
use almandine_storage::formats::aof::{CommandOrTransaction, ReadError, RequestReader};
use almandine_storage::keyspace::tier::Reads;

use super::migrations::Failure;
use super::{Access, Contents, LoadError, Loader, Remainder, check};
use crate::execution::Engine;

/// How many requests or transactions, of how many bytes, have their cold values read together.
const AHEAD_MAX: (usize, usize) = (256, 1 << 20);

/// The unit must be shorter than 4 GiB.
fn spans(request: &[Range<usize>]) -> impl Iterator<Item = Span> {
    request.iter().map(|word| Span {
        start: word.start as u32,
        end: word.end as u32,
    })
}

impl Loader {
    /// Replays one request or transaction, or several if values are cold.
    pub(super) fn replay_next(
        &mut self,
        path: PathBuf,
        mut requests: Box<RequestReader<Remainder>>,
        engine: &mut Engine,
    ) -> Result<(), LoadError> {
        let (mut ahead, mut bytes) = (Vec::new(), 0);
        loop {
            let unit = match requests.next_command_or_transaction() {
                Err(error @ ReadError::Format { .. }) => {
                    self.replay_together(&path, ahead.iter(), engine)?;
                    let (valid_len, annotation_bytes) = requests.valid_prefix();
                    if !self.remove_corrupt_tail(&path, valid_len)? {
                        return Err(LoadError::File(path, error));
                    }
                    self.continuity.finish_file(valid_len, annotation_bytes);
                    return Ok(());
                }
                Err(error) => return Err(LoadError::File(path, error)),
                // The end of the file; `tail` shows whether the last command was complete.
                Ok(Err(tail)) => {
                    self.replay_together(&path, ahead.iter(), engine)?;
                    return self.finish_file(&path, tail, &requests);
                }
                Ok(Ok(unit)) => unit,
            };
            if let Some(reason) = self.refusal(unit) {
                return Err(LoadError::Replay(path, unit.offset, reason.to_owned()));
            }
            bytes += unit.bytes().len();
            if !engine.core.has_cold_values() || ahead.len() == AHEAD_MAX.0 || bytes > AHEAD_MAX.1 {
                self.replay_together(&path, ahead.iter().chain([unit]), engine)?;
                self.current = Some((path, Contents::Requests(requests)));
                return Ok(());
            }
            ahead.push(unit.clone());
        }
    }

    fn refusal(&self, unit: &CommandOrTransaction) -> Option<&'static str> {
        if self.access == Access::ReadOnly && check::may_write_files(unit) {
            return Some("an administrative command cannot be checked, as it may write files");
        }
        u32::try_from(unit.bytes().len())
            .is_err()
            .then_some("a transaction exceeds 4 GiB")
    }

    fn replay_together<'a>(
        &mut self,
        path: &Path,
        units: impl Iterator<Item = &'a CommandOrTransaction> + Clone,
        engine: &mut Engine,
    ) -> Result<(), LoadError> {
        if engine.core.has_cold_values() {
            let all = units.clone().flat_map(|unit| {
                unit.requests()
                    .map(|it| (unit.bytes(), Vec::from_iter(spans(it))))
            });
            let all = Vec::from_iter(all);
            engine.core.read_for_loading(
                all.iter().map(|(bytes, spans)| Args::new(bytes, spans)),
                &mut self.session,
            );
        }
        for unit in units {
            let offset = self
                .continuity
                .offset_at(unit.offset, unit.annotation_bytes);
            engine.core.registries.sample_times.seek(offset);
            for request in unit.requests() {
                self.spans.clear();
                self.spans.extend(spans(request));
                let args = Args::new(unit.bytes(), &self.spans);
                engine.core.forwarding.observe(args);
                let replayed = engine
                    .compounds()
                    .replay(args, &mut self.session, &mut self.out);
                if let Err(error) = &replayed {
                    let failure = Failure {
                        path,
                        offset: unit.offset,
                        db: self.session.db,
                        args,
                        error,
                    };
                    let refusal = |reason| LoadError::Replay(path.to_owned(), unit.offset, reason);
                    if !failure.is_conflict() {
                        return Err(refusal(error.to_string()));
                    }
                    self.conflicts.skip(failure, self.access).map_err(|cause| {
                        refusal(format!("{error}, and cannot be saved to a file: {cause}"))
                    })?;
                    self.continuity.record_skipped_command();
                }
                self.requests += 1;
            }
        }
        self.session.cold_reads = Reads::default();
        Ok(())
    }
}
