//! Reads the RDB encoding of a series. Every sample is decoded and checked.
//!
//! Redis Stack can lose track of a destination's newest sample, and then appends earlier ones after it. Those are merged in.

use super::aggregation::Integral;
use super::chunk::{Capacity, Chunk, Reader, Tail};
use super::samples::Samples;
use super::writing::{NO_BUCKET, UNCOMPRESSED, VERSION_WITH_IGNORE, VERSION_WITH_NAN};
use super::{
    Accumulator, Aggregation, Buckets, DuplicatePolicy, Labels, Rule, Sample, Settings, TIME_MAX,
    TimeSeries,
};
use crate::Value;
use crate::formats::rdb::decoder::Decoder;
use crate::formats::rdb::error::DecodeError;
use crate::formats::rdb::input::Input;
use crate::formats::rdb::module::module_opcode;

const VERSION_WITH_ALIGNMENT: u64 = 6;
/// From this version on, only the state of `first` has a flag for an empty bucket.
const VERSION_WITHOUT_FLAGS: u64 = 7;
/// Samples that are out of order are merged when there are this many, which bounds their memory.
const LATE_MAX: usize = 1 << 20;

const DAMAGED_CHUNK: DecodeError = DecodeError::Corrupt("damaged time series chunk");
const INVALID_FIELD: DecodeError = DecodeError::Corrupt("invalid time series setting or rule");

fn by_number<T: Copy>(names: &[(T, &str)], number: usize) -> Result<T, DecodeError> {
    names
        .get(number.wrapping_sub(1))
        .map(|(item, _)| *item)
        .ok_or(INVALID_FIELD)
}

struct SeriesReader<'a, I: Input> {
    decoder: &'a mut Decoder<I>,
    version: u64,
    /// The samples that have yet to be merged.
    late: Vec<Sample>,
}

impl<I: Input> Decoder<I> {
    pub(crate) fn time_series(&mut self, version: u64) -> Result<Value, DecodeError> {
        let series = SeriesReader {
            decoder: self,
            version,
            late: Vec::new(),
        }
        .series()?;
        self.expect_opcode(module_opcode::END)?;
        Ok(Value::TimeSeries(series))
    }
}

impl<I: Input> SeriesReader<'_, I> {
    fn uints<const N: usize>(&mut self) -> Result<[u64; N], DecodeError> {
        let mut numbers = [0; N];
        for number in &mut numbers {
            *number = self.decoder.module_uint()?;
        }
        Ok(numbers)
    }

    fn double(&mut self) -> Result<f64, DecodeError> {
        self.decoder.module_double()
    }

    fn flag(&mut self) -> Result<bool, DecodeError> {
        Ok(self.decoder.module_uint()? != 0)
    }

    fn time(&mut self) -> Result<u64, DecodeError> {
        self.decoder.module_narrow().map(i64::cast_unsigned)
    }

    fn sample(&mut self) -> Result<Sample, DecodeError> {
        Ok(Sample {
            time: self.decoder.module_uint()?,
            value: self.double()?,
        })
    }

    fn series(&mut self) -> Result<TimeSeries, DecodeError> {
        // The name in a payload is that of the key that was dumped.
        self.decoder.module_bytes()?;
        let retention = self.time()?;
        let chunk_size = self.decoder.module_narrow()?;
        let is_compressed = self.decoder.module_uint()? & UNCOMPRESSED == 0;
        // The chunks determine the last sample and the count.
        self.sample()?;
        self.decoder.module_uint()?;
        let policy = match self.decoder.module_narrow()? {
            0 => None,
            number => Some(by_number(&DuplicatePolicy::NAMES, number)?),
        };
        let source = self
            .flag()?
            .then(|| self.decoder.module_bytes())
            .transpose()?;
        let (ignored_time, ignored_value) = if self.version >= VERSION_WITH_IGNORE {
            (self.time()?, self.double()?)
        } else {
            (0, 0.0)
        };
        let settings = Settings {
            retention,
            chunk_size,
            is_compressed,
            policy,
            ignored_time,
            ignored_value,
        };
        let mut series = TimeSeries::new(settings, self.labels()?);
        series.set_source(source.as_deref());
        for _ in 0..self.decoder.module_uint()? {
            series.rules_mut().push(self.rule()?);
        }
        for _ in 0..self.decoder.module_uint()? {
            if is_compressed {
                self.compressed_chunk(&mut series.0.samples)?;
            } else {
                self.plain_chunk(&mut series.0.samples)?;
            }
        }
        series.0.samples.merge(std::mem::take(&mut self.late));
        Ok(series)
    }

    fn labels(&mut self) -> Result<Labels, DecodeError> {
        let mut pairs = Vec::new();
        for _ in 0..self.decoder.module_uint()? {
            let name = self.decoder.module_bytes()?;
            let value = self.decoder.module_bytes()?;
            pairs.push((name, value));
        }
        Ok(pairs
            .iter()
            .map(|(name, value)| (&**name, &**value))
            .collect())
    }

    fn rule(&mut self) -> Result<Rule, DecodeError> {
        let destination = self.decoder.module_bytes()?;
        let duration = self.time()?;
        let alignment = if self.version >= VERSION_WITH_ALIGNMENT {
            self.time()?
        } else {
            0
        };
        let kind = by_number(&Aggregation::NAMES, self.decoder.module_narrow()?)?;
        let open = Some(self.decoder.module_uint()?).filter(|start| *start != NO_BUCKET);
        if duration == 0 || open > Some(TIME_MAX) {
            return Err(INVALID_FIELD);
        }
        let state = self.state(kind)?;
        let rule = Rule::new(
            &destination,
            kind,
            Buckets {
                duration,
                alignment,
            },
        );
        Ok(if open.is_some() {
            Rule {
                open,
                state,
                ..rule
            }
        } else {
            rule
        })
    }

    fn state(&mut self, kind: Aggregation) -> Result<Accumulator, DecodeError> {
        use Aggregation::*;
        let mut state = Accumulator::new(kind);
        state.count = (self.version < VERSION_WITH_NAN || self.flag()?).into();
        match kind {
            Sum | First | Last | Count | CountNan | CountAll => {
                state.total = self.double()?;
                let has_flag = kind == First || self.version < VERSION_WITHOUT_FLAGS;
                if has_flag && self.flag()? && kind == First {
                    state.count = 0;
                }
            }
            Min | Max | Range => {
                state.max = self.double()?;
                state.min = self.double()?;
                if self.version < VERSION_WITH_ALIGNMENT {
                    self.decoder.module_bytes()?;
                }
            }
            Avg => {
                state.total = self.double()?;
                state.count = self.double()? as u64;
                state.is_mean = self.flag()?;
            }
            StdP | StdS | VarP | VarS => {
                state.total = self.double()?;
                state.squares = self.double()?;
                state.count = self.decoder.module_uint()?;
            }
            Twa => {
                let area = self.double()?;
                let previous = self.sample()?;
                let [
                    entry,
                    exit,
                    origin,
                    _last_time,
                    is_first_bucket,
                    count,
                    _is_reversed,
                ] = self.uints()?;
                let previous = (count > 0 || is_first_bucket == 0).then_some(previous);
                state.count = count;
                state.integral = Integral {
                    area,
                    previous,
                    entry,
                    exit,
                    origin,
                };
            }
        }
        Ok(state)
    }

    fn words(&mut self, size: u64) -> Result<Vec<u64>, DecodeError> {
        let mut bytes = self.decoder.module_bytes()?.into_vec();
        if bytes.len() as u64 != size {
            return Err(DAMAGED_CHUNK);
        }
        bytes.resize(bytes.len().next_multiple_of(8), 0);
        Ok(bytes
            .as_chunks()
            .0
            .iter()
            .copied()
            .map(u64::from_le_bytes)
            .collect())
    }

    fn append_chunk(
        &mut self,
        samples: &mut Samples,
        chunk: impl Iterator<Item = Sample>,
    ) -> Result<(), DecodeError> {
        for (index, sample) in chunk.enumerate() {
            if sample.time > TIME_MAX {
                return Err(DAMAGED_CHUNK);
            }
            if samples.last().is_some_and(|last| last.time >= sample.time) {
                self.late.push(sample);
                if self.late.len() == LATE_MAX {
                    samples.merge(std::mem::take(&mut self.late));
                }
            } else if index == 0 || !samples.extend_chunk(sample, Capacity::MAX) {
                samples.start_chunk(sample);
            }
        }
        Ok(())
    }

    fn plain_chunk(&mut self, samples: &mut Samples) -> Result<(), DecodeError> {
        let [_first_time, count, size] = self.uints()?;
        let words = self.words(size)?;
        let pairs = words
            .as_chunks()
            .0
            .get(..count as usize)
            .ok_or(DAMAGED_CHUNK)?;
        self.append_chunk(
            samples,
            pairs.iter().map(|&[time, bits]| Sample {
                time,
                value: f64::from_bits(bits),
            }),
        )
    }

    fn compressed_chunk(&mut self, samples: &mut Samples) -> Result<(), DecodeError> {
        let [size, count, bits, first_value, time] = self.uints()?;
        let [last_time, _interval, last_value, _leading, _trailing] = self.uints()?;
        let words = self.words(size)?;
        // A sample after the first takes at least two bits.
        if bits > size * 8 || count > bits / 2 + 1 {
            return Err(DAMAGED_CHUNK);
        }
        let count = u32::try_from(count).map_err(|_| DAMAGED_CHUNK)?;
        let first = Sample {
            time,
            value: f64::from_bits(first_value),
        };
        let reader = Reader::new(first, count, &words);
        let (tail, is_ordered) = inspect(
            reader.clone(),
            samples.last().map_or(0, |last| last.time + 1),
        );
        let ends_as_stated = count == 0
            || (tail.sample.time, tail.sample.value.to_bits()) == (last_time, last_value);
        if !ends_as_stated || tail.count != count || tail.bits as u64 != bits {
            return Err(DAMAGED_CHUNK);
        }
        if count == 0 || !is_ordered || !Capacity::MAX.holds(&tail) {
            return self.append_chunk(samples, reader);
        }
        // A migration restores a series in one command, for which encoding it again would take too long.
        let mut words = words[..tail.bits.div_ceil(64)].to_vec();
        if let Some(partial) = words.get_mut(tail.bits / 64) {
            *partial &= (1 << (tail.bits % 64)) - 1;
        }
        samples.push_chunk(Chunk { first, tail, words });
        Ok(())
    }
}

/// Decodes a chunk. Returns its last state, and whether its times are valid and ascend from `earliest` on.
fn inspect(mut reader: Reader<'_>, mut earliest: u64) -> (Tail, bool) {
    let (mut is_ordered, mut has_nan) = (true, false);
    for sample in &mut reader {
        is_ordered &= earliest <= sample.time && sample.time <= TIME_MAX;
        has_nan |= sample.value.is_nan();
        earliest = sample.time.wrapping_add(1);
    }
    (
        Tail {
            has_nan,
            ..reader.tail
        },
        is_ordered,
    )
}
