//! The messages of a time series query that spans the shards of a cluster.

use almandine_catalog::CommandError;
use almandine_cluster::slot::{Slot, SlotSet};
use almandine_datatypes::label_query::{Ceiling, Match, Query};
use almandine_datatypes::time_series::Rows;
use almandine_storage::Databases;
use serde::{Deserialize, Serialize};
use serde_bytes::{ByteBuf, Bytes};

const INVALID: CommandError =
    CommandError::new("ERR invalid label query message from another node");

/// A client's request, which each shard parses again.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct LabelRequest {
    db: usize,
    pub(crate) command: String,
    words: Vec<ByteBuf>,
}

/// A [`Match`] on the wire.
#[derive(Serialize, Deserialize)]
struct Series<'a> {
    #[serde(borrow)]
    key: &'a Bytes,
    labels: Vec<(&'a Bytes, &'a Bytes)>,
    times: Vec<u64>,
    values: Vec<f64>,
    width: usize,
}

impl LabelRequest {
    pub(crate) fn new(db: usize, command: &str, words: &[&[u8]]) -> Self {
        LabelRequest {
            db,
            command: command.to_owned(),
            words: words.iter().copied().map(ByteBuf::from).collect(),
        }
    }

    pub(crate) fn words(&self) -> Vec<&[u8]> {
        self.words.iter().map(|word| word.as_slice()).collect()
    }

    /// Returns the encoded matches in `slots`.
    pub(crate) fn answer(
        &self,
        dbs: &mut Databases,
        slots: &SlotSet,
        ceiling: Ceiling,
    ) -> Result<Vec<u8>, CommandError> {
        if self.db >= dbs.count() {
            return Err(CommandError::new(
                "ERR DB index is out of range on another node",
            ));
        }
        let words = self.words();
        let mut query = Query::parse(&self.command, &words)?;
        let home = super::databases::home(&dbs[self.db]);
        let mut matches = query.read(
            &mut dbs[self.db],
            &|key| slots.contains(home.unwrap_or_else(|| Slot::of(key))),
            ceiling,
        )?;
        let series = matches
            .iter_mut()
            .map(|Match { key, labels, rows }| Series {
                key: Bytes::new(key),
                labels: labels
                    .iter()
                    .take_while(|_| query.needs_labels())
                    .map(|(name, value)| (Bytes::new(name), Bytes::new(value)))
                    .collect(),
                times: std::mem::take(&mut rows.times),
                values: std::mem::take(&mut rows.values),
                width: rows.width,
            });
        Ok(rmp_serde::to_vec(&Vec::from_iter(series))
            .expect("plain data can be written to a vector"))
    }
}

/// Decodes the result of [`LabelRequest::answer`].
pub(crate) fn decode_matches(answer: &[u8]) -> Result<Vec<Match>, CommandError> {
    let all: Vec<Series<'_>> = rmp_serde::from_slice(answer).map_err(|_| INVALID)?;
    all.into_iter().map(Series::into_match).collect()
}

impl Series<'_> {
    fn into_match(self) -> Result<Match, CommandError> {
        let Series {
            key,
            labels,
            times,
            values,
            width,
        } = self;
        if width == 0 || times.len().checked_mul(width) != Some(values.len()) {
            return Err(INVALID);
        }
        let labels = labels.iter().map(|(name, value)| (&name[..], &value[..]));
        Ok(Match {
            key: key[..].into(),
            labels: labels.collect(),
            rows: Rows {
                times,
                values,
                width,
            },
        })
    }
}
