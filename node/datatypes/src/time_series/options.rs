//! The options of a series.

use almandine_catalog::CommandError;
use almandine_catalog::params::Params;
use almandine_protocol::number;
use almandine_storage::TimeSeries;
use almandine_storage::types::time_series::{DuplicatePolicy, Labels, Settings};

use crate::Call;

/// Optional arguments. Redis finds a keyword anywhere, even among labels, and skips unknown words. Its replication stream
/// contains such requests unchanged.
#[derive(Clone, Copy)]
pub(super) struct Words<'a>(pub(super) &'a [&'a [u8]]);

impl<'a> Words<'a> {
    pub(super) fn position(self, keyword: &str) -> Option<usize> {
        self.0
            .iter()
            .position(|word| word.eq_ignore_ascii_case(keyword.as_bytes()))
    }

    pub(super) fn has(self, keyword: &str) -> bool {
        self.position(keyword).is_some()
    }

    /// Returns the words after the first occurrence of `keyword`.
    pub(super) fn after(self, keyword: &str) -> Option<Words<'a>> {
        Some(Words(&self.0[self.position(keyword)? + 1..]))
    }

    pub(super) fn get(self, index: usize) -> Option<&'a [u8]> {
        self.0.get(index).copied()
    }

    /// Parses a word, which may be missing. `name` is for the error.
    pub(super) fn parse<T>(
        self,
        index: usize,
        parse: impl Fn(&'a [u8]) -> Option<T>,
        name: &str,
    ) -> Result<T, CommandError> {
        self.get(index)
            .and_then(parse)
            .ok_or_else(|| CommandError::text(format!("ERR TSDB: Couldn't parse {name}")))
    }

    pub(super) fn policy(self, keyword: &str) -> Result<Option<DuplicatePolicy>, CommandError> {
        let Some(rest) = self.after(keyword) else {
            return Ok(None);
        };
        let policy = DuplicatePolicy::from_name(rest.parse(0, Some, "DUPLICATE_POLICY")?);
        policy
            .map(Some)
            .ok_or(CommandError::new("ERR TSDB: Unknown DUPLICATE_POLICY"))
    }

    pub(super) fn labels(self) -> Result<Option<Labels>, CommandError> {
        let Some(rest) = self.after("labels") else {
            return Ok(None);
        };
        let pairs = rest.0.as_chunks().0.iter().map(|&[name, value]| {
            // Filters could not express such a label.
            let is_invalid = name.is_empty()
                || value.is_empty()
                || value.iter().any(|byte| b"(),".contains(byte));
            (!is_invalid).then_some((name, value))
        });
        pairs
            .collect::<Option<Labels>>()
            .map(Some)
            .ok_or(CommandError::new("ERR TSDB: Couldn't parse LABELS"))
    }

    /// Returns `settings` with the options applied.
    pub(super) fn settings(
        self,
        mut settings: Settings,
        command: &str,
    ) -> Result<Settings, CommandError> {
        const CHUNK_SIZE: &str =
            "ERR TSDB: CHUNK_SIZE value must be a multiple of 8 in the range [48 .. 1048576]";
        if let Some(rest) = self.after("retention") {
            let retention = rest.parse(0, number::parse_i64, "RETENTION")?.try_into();
            settings.retention =
                retention.map_err(|_| CommandError::new("TSDB: Couldn't parse RETENTION"))?;
        }
        if let Some(rest) = self.after("chunk_size") {
            settings.chunk_size = match rest.parse(0, number::parse_i64, "CHUNK_SIZE")? {
                size @ 48..=1_048_576 if size % 8 == 0 => size as u32,
                _ => return Err(CommandError::new(CHUNK_SIZE)),
            };
        }
        settings.is_compressed = match self.after("encoding").map(|rest| rest.get(0)) {
            None => self.has("compressed") || !self.has("uncompressed"),
            Some(None) => return Err(CommandError::arity(command)),
            Some(Some(name)) if name.eq_ignore_ascii_case(b"compressed") => true,
            Some(Some(name)) if name.eq_ignore_ascii_case(b"uncompressed") => false,
            Some(Some(_)) => return Err(CommandError::new("ERR TSDB: unknown ENCODING parameter")),
        };
        settings.policy = self.policy("duplicate_policy")?.or(settings.policy);
        if let Some(rest) = self.after("ignore") {
            let time = rest.parse(0, number::parse_i64, "IGNORE")?;
            settings.ignored_value = rest.parse(1, number::parse_double, "IGNORE")?;
            if time < 0 || settings.ignored_value < 0.0 {
                return Err(CommandError::new(
                    "ERR TSDB: IGNORE arguments cannot be negative",
                ));
            }
            settings.ignored_time = time.cast_unsigned();
        }
        Ok(settings)
    }

    pub(super) fn new_series(self, call: &Call<'_>) -> Result<TimeSeries, CommandError> {
        let labels = self.labels()?.unwrap_or_default();
        Ok(TimeSeries::new(
            self.settings(defaults(call.params), call.command.name)?,
            labels,
        ))
    }
}

pub(super) fn defaults(params: &Params) -> Settings {
    Settings {
        retention: params.ts_retention_policy,
        chunk_size: params.ts_chunk_size_bytes.next_multiple_of(8),
        is_compressed: true,
        policy: None,
        ignored_time: params.ts_ignore_max_time_diff,
        ignored_value: params.ts_ignore_max_val_diff,
    }
}

pub(super) fn encoding_name(settings: Settings) -> &'static str {
    if settings.is_compressed {
        "compressed"
    } else {
        "uncompressed"
    }
}
