//! Interprets `loadmodule` lines for the libraries that are packaged with Redis and Valkey. No library is loaded.

/// The arguments of a library, and the parameters that they set.
type Arguments = &'static [(&'static str, &'static str)];

const SEARCH: Arguments = &[
    ("DEFAULT_DIALECT", "search-default-dialect"),
    ("MAXSEARCHRESULTS", "search-max-search-results"),
];
const TIME_SERIES: Arguments = &[
    ("CHUNK_SIZE_BYTES", "ts-chunk-size-bytes"),
    ("CHUNK_TYPE", "ts-encoding"),
    ("COMPACTION_POLICY", "ts-compaction-policy"),
    ("DUPLICATE_POLICY", "ts-duplicate-policy"),
    ("ENCODING", "ts-encoding"),
    ("IGNORE_MAX_TIME_DIFF", "ts-ignore-max-time-diff"),
    ("IGNORE_MAX_VAL_DIFF", "ts-ignore-max-val-diff"),
    ("RETENTION_POLICY", "ts-retention-policy"),
];

/// The effect of a `loadmodule` line.
pub(super) struct ModuleLine<'a> {
    /// Parameters and their values.
    pub(super) settings: Vec<(&'static str, &'a [u8])>,
    /// Explains why the line has no other effect.
    pub(super) reason: String,
}

impl<'a> ModuleLine<'a> {
    /// # Errors
    /// Rejects an unknown library, because it might enforce access control.
    pub(super) fn parse(words: &[&'a [u8]]) -> Result<Self, String> {
        let mut words = words.iter().copied();
        let path = words.next().unwrap_or_default();
        let file = path.rsplit(|byte| *byte == b'/').next().unwrap_or_default();
        let (mut reason, arguments) = library(&file.escape_ascii().to_string())?;
        let (mut settings, mut ignores_some) = (Vec::new(), false);
        while let Some(word) = words.next() {
            let known = arguments
                .iter()
                .find(|(name, _)| word.eq_ignore_ascii_case(name.as_bytes()));
            match known.and_then(|(_, param)| Some((*param, words.next()?))) {
                Some(setting) => settings.push(setting),
                None => ignores_some = true,
            }
        }
        if ignores_some {
            let other = if settings.is_empty() { "" } else { "other " };
            reason.push_str(&format!("; its {other}arguments are ignored"));
        }
        Ok(ModuleLine { settings, reason })
    }
}

/// Returns the reason that a library can be skipped, and the arguments that still apply.
fn library(file: &str) -> Result<(String, Arguments), String> {
    let built_in = format!("the commands of {file} are built in");
    let name = file.strip_suffix(".so").unwrap_or_default();
    let reason = match name.strip_prefix("lib").unwrap_or(name) {
        "redisearch" | "search" => return Ok((built_in, SEARCH)),
        "redistimeseries" | "timeseries" => return Ok((built_in, TIME_SERIES)),
        "redisbloom" | "valkey_bloom" | "bloom" | "rejson" | "json" | "valkeylua" => built_in,
        "tls" | "redis-tls" | "valkey-tls" => "TLS is built in".to_owned(),
        "rdma" | "valkey-rdma" => "RDMA is not supported".to_owned(),
        "rediscompat" => format!("older snapshots load without {file}"),
        // A client that needs one of these gets an error, and a snapshot with their data is refused.
        "redisgears" | "redisgraph" => {
            format!("modules cannot be loaded, so the commands of {file} are unavailable")
        }
        _ => {
            return Err(format!(
                "modules cannot be loaded; remove the line if you do not need {file}"
            ));
        }
    };
    Ok((reason, &[]))
}
