//! Reads the RDB encoding of a series. Every sample is decoded, checked and encoded again.

use super::aggregation::Integral;
use super::chunk::{Capacity, Reader};
use super::samples::Samples;
use super::writing::{NO_BUCKET, UNCOMPRESSED, VERSION_WITH_IGNORE, VERSION_WITH_NAN};
use super::{
    Accumulator, Aggregation, Buckets, DuplicatePolicy, Labels, Rule, Sample, Settings, TIME_MAX,
    TimeSeries,
};
use crate::Value;
use crate::rdb::decoder::Decoder;
use crate::rdb::error::DecodeError;
use crate::rdb::input::Input;
use crate::rdb::module::module_opcode;

const VERSION_WITH_ALIGNMENT: u64 = 6;
/// From this version on, only the state of `first` has a flag for an empty bucket.
const VERSION_WITHOUT_FLAGS: u64 = 7;

const DAMAGED_CHUNK: DecodeError = DecodeError::Corrupt("damaged time series chunk");
const INVALID_FIELD: DecodeError = DecodeError::Corrupt("invalid time series setting or rule");

fn by_number<T: Copy>(names: &[(T, &str)], number: usize) -> Result<T, DecodeError> {
    names
        .get(number.wrapping_sub(1))
        .map(|(item, _)| *item)
        .ok_or(INVALID_FIELD)
}

fn append_chunk(
    samples: &mut Samples,
    chunk: impl Iterator<Item = Sample>,
) -> Result<(), DecodeError> {
    for (index, sample) in chunk.enumerate() {
        if sample.time > TIME_MAX || samples.last().is_some_and(|last| last.time >= sample.time) {
            return Err(DAMAGED_CHUNK);
        }
        if index == 0 || !samples.extend_chunk(sample, Capacity::MAX) {
            samples.start_chunk(sample);
        }
    }
    Ok(())
}

struct SeriesReader<'a, I: Input> {
    decoder: &'a mut Decoder<I>,
    version: u64,
}

impl<I: Input> Decoder<I> {
    pub(crate) fn time_series(&mut self, version: u64) -> Result<Value, DecodeError> {
        let series = SeriesReader {
            decoder: self,
            version,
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
        series.0.source = source;
        for _ in 0..self.decoder.module_uint()? {
            series.0.rules.push(self.rule()?);
        }
        for _ in 0..self.decoder.module_uint()? {
            if is_compressed {
                self.compressed_chunk(&mut series.0.samples)?;
            } else {
                self.plain_chunk(&mut series.0.samples)?;
            }
        }
        Ok(series)
    }

    fn labels(&mut self) -> Result<Labels, DecodeError> {
        let mut pairs = Vec::new();
        for _ in 0..self.decoder.module_uint()? {
            let name = self.decoder.module_bytes()?;
            let value = self.decoder.module_bytes()?;
            u32::try_from(name.len().max(value.len())).map_err(|_| INVALID_FIELD)?;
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

    fn plain_chunk(&mut self, samples: &mut Samples) -> Result<(), DecodeError> {
        let [_first_time, count, size] = self.uints()?;
        let words = self.words(size)?;
        let pairs = words
            .as_chunks()
            .0
            .get(..count as usize)
            .ok_or(DAMAGED_CHUNK)?;
        append_chunk(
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
        let mut reader = Reader::new(
            Sample {
                time,
                value: f64::from_bits(first_value),
            },
            count,
            &words,
        );
        append_chunk(samples, &mut reader)?;
        let tail = reader.tail;
        let ends_as_stated = count == 0
            || (tail.sample.time, tail.sample.value.to_bits()) == (last_time, last_value);
        (ends_as_stated && tail.count == count && tail.bits as u64 == bits)
            .then_some(())
            .ok_or(DAMAGED_CHUNK)
    }
}
