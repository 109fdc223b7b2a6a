//! Search index definitions in RDB files.
//!
//! Almandine stores the commands that create them in an AUX field, which other servers skip. The reader presents
//! RediSearch's `ft_index0` and `scdtype00` data as such fields too, so a file can have several, which add up.
//! Whether an option is supported is decided when the commands run.

use std::collections::BTreeMap;

use super::decoder::Decoder;
use super::error::DecodeError;
use super::input::Input;
use super::module::module_opcode;

/// The name of the AUX field. Its value is a series of RESP requests.
pub const AUX_NAME: &[u8] = b"search-indexes";

/// RediSearch 2.8 to 8.10.
const VERSIONS: std::ops::RangeInclusive<u64> = 23..=27;
const DICTIONARIES_VERSION: u64 = 1;
const HAS_STOP_WORDS: u64 = 0x8;
const HAS_SYNONYMS: u64 = 0x100;
const IS_TEMPORARY: u64 = 0x200;
const IS_PHONETIC: u64 = 0x8;
const FIELD_OPTIONS: [(u64, &str); 7] = [
    (0x1, "SORTABLE"),
    (0x20, "UNF"),
    (0x2, "NOSTEM"),
    (0x4, "NOINDEX"),
    (0x40, "WITHSUFFIXTRIE"),
    (0x100, "INDEXEMPTY"),
    (0x200, "INDEXMISSING"),
];
const LANGUAGES: &str = "english arabic basque catalan chinese danish dutch finnish french german greek hindi hungarian italian \
    indonesian irish lithuanian nepali norwegian portuguese romanian russian spanish swedish tamil turkish armenian serbian yiddish";
/// Bounds the memory that a damaged count can claim.
const COUNT_MAX: u64 = 1 << 16;
/// Keeps a command far below the limit on its words.
const TERMS_PER_COMMAND: usize = 512;
/// Bounds the copies of a term, of which each of its synonym groups gets one.
const SYNONYM_BYTES_MAX: usize = 1 << 20;
const INVALID: DecodeError = DecodeError::Corrupt("invalid search index");

type Words = Vec<Vec<u8>>;

pub fn encode_commands(commands: &[Words]) -> Vec<u8> {
    let mut out = Vec::new();
    for words in commands {
        out.extend(format!("*{}\r\n", words.len()).bytes());
        for word in words {
            out.extend([format!("${}\r\n", word.len()).as_bytes(), word, b"\r\n"].concat());
        }
    }
    out
}

/// Reverses [`encode_commands`].
pub fn decode_commands(mut rest: &[u8]) -> Option<Vec<Words>> {
    let length = |rest: &mut &[u8], mark: char| {
        let line = rest.split_off(..=rest.iter().position(|it| *it == b'\n')?)?;
        str::from_utf8(line)
            .ok()?
            .strip_prefix(mark)?
            .trim_end()
            .parse::<u32>()
            .ok()
    };
    let word = |rest: &mut &[u8]| {
        let end = length(rest, '$')? as usize + 2;
        Some(rest.split_off(..end)?.strip_suffix(b"\r\n")?.to_vec())
    };
    let mut commands = Vec::new();
    while !rest.is_empty() {
        commands.push(
            (0..length(&mut rest, '*')?)
                .map(|_| word(&mut rest))
                .collect::<Option<_>>()?,
        );
    }
    Some(commands)
}

/// Returns the commands that add `terms` to a spelling dictionary.
pub fn dictionary_commands(name: &[u8], terms: &[Vec<u8>]) -> Vec<Words> {
    batched(&["FT.DICTADD".into(), name.into()], terms)
}

/// Returns the commands that create the synonym groups of an index, given each term with its groups.
pub fn synonym_commands(index: &[u8], terms: Vec<(Vec<u8>, Words)>) -> Vec<Words> {
    let mut members = BTreeMap::<Vec<u8>, Words>::new();
    for (term, groups) in terms {
        for group in groups {
            members.entry(group).or_default().push(term.clone());
        }
    }
    members
        .into_iter()
        .flat_map(|(group, terms)| batched(&["FT.SYNUPDATE".into(), index.into(), group], &terms))
        .collect()
}

fn batched(start: &[Vec<u8>], terms: &[Vec<u8>]) -> Vec<Words> {
    terms
        .chunks(TERMS_PER_COMMAND)
        .map(|batch| [start, batch].concat())
        .collect()
}

fn words(text: &str) -> Words {
    text.split(' ').map(Vec::from).collect()
}

fn counted(option: &str, list: Words) -> Words {
    [words(&format!("{option} {}", list.len())), list].concat()
}

/// Translates one block of RediSearch's AUX data into commands.
pub(super) struct SearchReader<'a, I> {
    decoder: &'a mut Decoder<I>,
    /// The encoding version of the block.
    version: u64,
}

impl<'a, I: Input> SearchReader<'a, I> {
    pub(super) fn new(decoder: &'a mut Decoder<I>, version: u64) -> Self {
        SearchReader { decoder, version }
    }

    /// Reads `count` of RediSearch's definitions, and returns the value for [`AUX_NAME`].
    pub(super) fn indexes(&mut self, count: u64) -> Result<Vec<u8>, DecodeError> {
        if !VERSIONS.contains(&self.version) {
            return Err(DecodeError::unsupported(format!(
                "a search index in encoding {}",
                self.version
            )));
        }
        let mut out = Vec::new();
        for _ in 0..count {
            out.extend(encode_commands(&self.search_index()?));
        }
        self.decoder.expect_opcode(module_opcode::END)?;
        Ok(out)
    }

    /// Reads `count` spelling dictionaries, and returns the value for [`AUX_NAME`].
    pub(super) fn dictionaries(&mut self, count: u64) -> Result<Vec<u8>, DecodeError> {
        if self.version != DICTIONARIES_VERSION {
            return Err(DecodeError::unsupported(format!(
                "a search dictionary in encoding {}",
                self.version
            )));
        }
        let mut out = Vec::new();
        for _ in 0..count {
            let name = self.c_string()?;
            let mut terms = Vec::new();
            for _ in 0..self.decoder.module_uint()? {
                terms.push(self.c_string()?);
                // How often the term was added.
                self.decoder.module_double()?;
            }
            out.extend(encode_commands(&dictionary_commands(&name, &terms)));
        }
        self.decoder.expect_opcode(module_opcode::END)?;
        Ok(out)
    }

    /// Reads each term with its groups. A thesaurus can exceed [`COUNT_MAX`], so only the input bounds their number.
    fn synonyms(&mut self) -> Result<Vec<(Vec<u8>, Words)>, DecodeError> {
        let mut terms = Vec::new();
        for _ in 0..self.decoder.module_uint()? {
            let term = self.c_string()?;
            let groups = self.repeated(Self::c_string)?;
            if term.len().saturating_mul(groups.len()) > SYNONYM_BYTES_MAX {
                return Err(INVALID);
            }
            terms.push((term, groups));
        }
        Ok(terms)
    }

    fn search_index(&mut self) -> Result<Vec<Words>, DecodeError> {
        let (name, flags) = (self.c_string()?, self.decoder.module_uint()?);
        let fields = self.repeated(Self::search_field)?.concat();
        let key_type = self.c_string()?;
        let is_json = key_type == b"JSON";
        let mut create = vec!["FT._CREATEIFNX".into(), name.clone(), "ON".into(), key_type];
        create.extend(counted("PREFIX", self.repeated(Self::c_string)?));
        // Indexes from older versions of Redis name these hash fields by default, even on JSON.
        for (option, ignored) in [
            ("FILTER", ""),
            ("LANGUAGE_FIELD", if is_json { "__language" } else { "" }),
            ("SCORE_FIELD", if is_json { "__score" } else { "" }),
            ("PAYLOAD_FIELD", "__payload"),
        ] {
            let value = self
                .optional_string()?
                .filter(|value| value != ignored.as_bytes());
            create.extend(value.into_iter().flat_map(|value| [option.into(), value]));
        }
        create.extend(words(&format!(
            "SCORE {} LANGUAGE {}",
            self.decoder.module_double()?,
            self.one_of(LANGUAGES)?
        )));
        // INDEXALL, which only speeds up `*`.
        self.skip_uints(usize::from(self.version >= 24))?;
        if flags & HAS_STOP_WORDS != 0 {
            create.extend(counted("STOPWORDS", self.repeated(Self::c_string)?));
        }
        let synonyms = match flags & HAS_SYNONYMS {
            0 => Vec::new(),
            _ => synonym_commands(&name, self.synonyms()?),
        };
        let seconds = self.decoder.module_uint()?;
        if flags & IS_TEMPORARY != 0 {
            create.extend(words(&format!("TEMPORARY {seconds}")));
        }
        let aliases =
            self.repeated(|it| Ok(vec!["FT.ALIASUPDATE".into(), it.c_string()?, name.clone()]))?;
        Ok([
            vec![[create, words("SCHEMA"), fields].concat()],
            synonyms,
            aliases,
        ]
        .concat())
    }

    fn search_field(&mut self) -> Result<Words, DecodeError> {
        let name = self.c_string()?;
        let mut field = vec![
            self.optional_string()?.unwrap_or_else(|| name.clone()),
            "AS".into(),
            name,
        ];
        let (kind, options) = (self.decoder.module_uint()?, self.decoder.module_uint()?);
        // The position among the sortable fields.
        self.skip_uints(1)?;
        match kind {
            1 => field.extend(words(&format!(
                "TEXT WEIGHT {}",
                self.skip_uints(1)?.decoder.module_double()?
            ))),
            2 => field.push("NUMERIC".into()),
            4 => field.push("GEO".into()),
            8 => {
                field.extend(words(if self.decoder.module_uint()? & 1 == 1 {
                    "TAG CASESENSITIVE SEPARATOR"
                } else {
                    "TAG SEPARATOR"
                }));
                field.push(self.c_string()?);
            }
            16 => field.extend(self.skip_uints(1)?.vector_field()?),
            32 => field.extend(["GEOSHAPE".into(), self.one_of("FLAT SPHERICAL")?.into()]),
            _ => return Err(INVALID),
        }
        if options & IS_PHONETIC != 0 {
            // Redis does not store the matcher.
            field.extend(words("PHONETIC dm:en"));
        }
        field.extend(
            FIELD_OPTIONS
                .iter()
                .filter(|it| options & it.0 != 0)
                .map(|it| it.1.into()),
        );
        Ok(field)
    }

    fn vector_field(&mut self) -> Result<Words, DecodeError> {
        let has_graph = self.decoder.module_uint()? != 0;
        if has_graph && self.decoder.module_uint()? != 1 {
            return Err(DecodeError::unsupported(
                "a search index with an SVS-VAMANA field",
            ));
        }
        let element = self
            .skip_uints(has_graph.into())?
            .one_of("FLOAT32 FLOAT64 BFLOAT16 FLOAT16 INT8 UINT8")?;
        let mut text = format!(
            "TYPE {element} DIM {} DISTANCE_METRIC {}",
            self.decoder.module_uint()?,
            self.one_of("L2 IP COSINE")?
        );
        // Whether a document has several vectors, and the hints for allocation.
        self.skip_uints(if self.version <= 24 {
            3 - usize::from(has_graph)
        } else {
            1
        })?;
        if !has_graph {
            return Ok(counted("VECTOR FLAT", words(&text)));
        }
        text += &format!(
            " M {} EF_CONSTRUCTION {} EF_RUNTIME {}",
            self.decoder.module_uint()?,
            self.decoder.module_uint()?,
            self.decoder.module_uint()?
        );
        if self.version >= 25 {
            text += &format!(" EPSILON {}", self.decoder.module_double()?);
        }
        self.skip_uints(usize::from(self.version >= 27))?;
        Ok(counted("VECTOR HNSW", words(&text)))
    }

    fn skip_uints(&mut self, count: usize) -> Result<&mut Self, DecodeError> {
        for _ in 0..count {
            self.decoder.module_uint()?;
        }
        Ok(self)
    }

    fn one_of(&mut self, names: &'static str) -> Result<&'static str, DecodeError> {
        names
            .split(' ')
            .nth(self.decoder.module_narrow()?)
            .ok_or(INVALID)
    }

    fn repeated<T>(
        &mut self,
        read: impl Fn(&mut Self) -> Result<T, DecodeError>,
    ) -> Result<Vec<T>, DecodeError> {
        match self.decoder.module_uint()? {
            count @ ..=COUNT_MAX => (0..count).map(|_| read(self)).collect(),
            _ => Err(INVALID),
        }
    }

    fn c_string(&mut self) -> Result<Vec<u8>, DecodeError> {
        let mut text = self.decoder.module_bytes()?.into_vec();
        text.pop_if(|it| *it == 0);
        Ok(text)
    }

    fn optional_string(&mut self) -> Result<Option<Vec<u8>>, DecodeError> {
        (self.decoder.module_uint()? != 0)
            .then(|| self.c_string())
            .transpose()
    }
}
