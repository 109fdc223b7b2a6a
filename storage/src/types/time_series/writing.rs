//! Writes a series in the RDB encoding of Redis's module.

use super::{Accumulator, Aggregation, Chunk, Rule, Sample, TimeSeries, canonical};
use crate::formats::aof::RequestBuilder;
use crate::formats::rdb::incremental::PartWriter;
use crate::formats::rdb::module::{module_opcode, type_id};
use crate::types::collection::{Collection, RdbHead};
use crate::{EncodeCursor, ValueRef};

/// The encoding of Redis Stack 7.4 to Redis 8.4, which added IGNORE.
pub(super) const VERSION_WITH_IGNORE: u64 = 8;
/// The encoding of Redis 8.6, which is written only for a series that needs it.
pub(super) const VERSION_WITH_NAN: u64 = 9;
pub(super) const UNCOMPRESSED: u64 = 1;
const COMPRESSED: u64 = 2;
/// The start of the open bucket if there is none.
pub(super) const NO_BUCKET: u64 = u64::MAX;
/// The smallest buffer that Redis gives a chunk.
const BUFFER_MIN: usize = 48;

/// A part of the encoding.
pub(crate) enum Field<'a> {
    Uint(u64),
    Double(f64),
    Text(&'a [u8]),
}

use Field::{Double, Text, Uint};

fn state_fields(state: &Accumulator, out: &mut Vec<Field<'_>>) {
    use Aggregation::*;
    let total = Double(canonical(state.total));
    match state.kind {
        Sum | Last | Count | CountNan | CountAll => out.push(total),
        First => out.extend([total, Uint(state.is_empty().into())]),
        Min | Max | Range => out.extend([state.max, state.min].map(Double)),
        Avg => out.extend([
            total,
            Double(state.count as f64),
            Uint(state.is_mean.into()),
        ]),
        StdP | StdS | VarP | VarS => out.extend([total, Double(state.squares), Uint(state.count)]),
        Twa => {
            let integral = state.integral;
            let previous = integral.previous.unwrap_or_default();
            out.extend([
                Double(canonical(integral.area)),
                Uint(previous.time),
                Double(previous.value),
            ]);
            out.extend(
                [
                    integral.entry,
                    integral.exit,
                    integral.origin,
                    previous.time,
                ]
                .map(Uint),
            );
            // The last field says whether the order is reversed.
            out.extend([integral.previous.is_none().into(), state.count, 0].map(Uint));
        }
    }
}

impl TimeSeries {
    fn encoding_version(&self) -> u64 {
        let involves_nan = |rule: &Rule| {
            matches!(
                rule.aggregation(),
                Aggregation::CountNan | Aggregation::CountAll
            ) || (rule.open.is_some() && rule.state.is_empty())
        };
        if self.rules().iter().any(involves_nan) || self.chunks().any(|chunk| chunk.tail.has_nan) {
            VERSION_WITH_NAN
        } else {
            VERSION_WITH_IGNORE
        }
    }

    /// Returns everything but the key and the samples, without what depends on the boundaries of chunks.
    pub(crate) fn digested_fields(&self) -> Vec<Field<'_>> {
        self.header(VERSION_WITH_NAN, self.retained_count())
    }

    fn header(&self, version: u64, sample_count: usize) -> Vec<Field<'_>> {
        let settings = self.0.settings;
        let last = self.last().unwrap_or_default();
        let mut out = vec![
            Uint(settings.retention),
            Uint(settings.chunk_size.into()),
            Uint(if settings.is_compressed {
                COMPRESSED
            } else {
                UNCOMPRESSED
            }),
            Uint(last.time),
            Double(last.value),
            Uint(sample_count as u64),
            Uint(settings.policy.map_or(0, |policy| policy as u64)),
            Uint(self.source().is_some().into()),
        ];
        out.extend(self.source().map(Text));
        out.extend([Uint(settings.ignored_time), Double(settings.ignored_value)]);
        out.push(Uint(self.labels().len() as u64));
        out.extend(
            self.labels()
                .flat_map(|(name, value)| [Text(name), Text(value)]),
        );
        out.push(Uint(self.rules().len() as u64));
        for rule in self.rules() {
            out.push(Text(&rule.destination));
            out.extend([rule.buckets.duration, rule.buckets.alignment].map(Uint));
            out.extend([rule.aggregation() as u64, rule.open.unwrap_or(NO_BUCKET)].map(Uint));
            if version >= VERSION_WITH_NAN {
                out.push(Uint((!rule.state.is_empty()).into()));
            }
            state_fields(&rule.state, &mut out);
        }
        out
    }

    fn write_chunk(&self, chunk: &Chunk, writer: &mut PartWriter<'_>) {
        let Chunk { first, tail, words } = chunk;
        let mut buffer = if self.0.settings.is_compressed {
            // Like Redis, leave room after the last bit.
            Vec::from_iter(words.iter().chain(&[0]).flat_map(|word| word.to_le_bytes()))
        } else {
            let words = chunk
                .samples()
                .flat_map(|sample| [sample.time, sample.value.to_bits()]);
            Vec::from_iter(words.flat_map(u64::to_le_bytes))
        };
        buffer.resize(buffer.len().max(BUFFER_MIN), 0);
        let (size, count) = (buffer.len() as u64, tail.count.into());
        let numbers: &[u64] = if self.0.settings.is_compressed {
            &[
                size,
                count,
                tail.bits as u64,
                first.value.to_bits(),
                first.time,
                tail.sample.time,
                tail.interval,
                tail.sample.value.to_bits(),
                tail.leading.into(),
                tail.trailing.into(),
            ]
        } else {
            &[first.time, count, size]
        };
        numbers
            .iter()
            .for_each(|number| writer.module_uint(*number));
        writer.length(module_opcode::TEXT);
        writer.length(size);
        writer.raw(&buffer);
    }

    fn write_header(&self, writer: &mut PartWriter<'_>) {
        let header = self.header(self.encoding_version(), self.stored_count());
        for field in [Text(writer.key)].into_iter().chain(header) {
            match field {
                Uint(number) => writer.module_uint(number),
                Double(number) => writer.module_double(number),
                Text(text) => {
                    writer.length(module_opcode::TEXT);
                    writer.length(text.len() as u64);
                    writer.raw(text);
                }
            }
        }
        writer.module_uint(self.chunks().len().max(1) as u64);
        if self.last().is_none() {
            // Redis needs a chunk to append to.
            let mut empty = Chunk::new(Sample::default());
            empty.tail.count = 0;
            self.write_chunk(&empty, writer);
        }
    }
}

impl Collection for TimeSeries {
    /// Never 0, because a series without samples stays.
    fn size(&self) -> usize {
        1 + self.chunks().len()
    }

    fn memory(&self, samples: usize) -> usize {
        self.memory(samples)
    }

    fn rdb_head(&self) -> RdbHead<'_> {
        RdbHead::Count((const { type_id(b"TSDB-TYPE", 0) } | self.encoding_version()) as usize)
    }

    fn write_rdb(&self, writer: &mut PartWriter<'_>) -> bool {
        if writer.at.step == 0 {
            writer.at.step = 1;
            self.write_header(writer);
        }
        while let Some(chunk) = self.0.samples.chunks.get(writer.at.position as usize) {
            if writer.is_out_of_budget() {
                return false;
            }
            self.write_chunk(chunk, writer);
            writer.at.position += 1;
        }
        writer.length(module_opcode::END);
        true
    }

    /// No other command sets the state of a rule.
    fn aof_request(&self, builder: &mut RequestBuilder<'_>, _: &mut EncodeCursor) -> bool {
        builder.restore(ValueRef::TimeSeries(self));
        true
    }
}
