//! Dictionaries, and the zstd frames that are made with them.

use std::cell::RefCell;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};

use zstd::zstd_safe::{self, CCtx, CDict, CParameter, DCtx, DDict, DParameter, FrameFormat};

/// Higher levels gain a few percent, and take several times as long.
const LEVEL: i32 = 3;

static NEXT_ID: AtomicU64 = AtomicU64::new(0);

thread_local! {
    /// Any thread that has a key may expand its value.
    static DECODER: RefCell<DCtx<'static>> = RefCell::new(new_decoder());
}

fn new_decoder() -> DCtx<'static> {
    let mut decoder = DCtx::create();
    decoder
        .set_parameter(DParameter::Format(FrameFormat::Magicless))
        .expect("zstd has this format");
    decoder
}

/// What the dictionaries of one dataset hold. Values and dictionaries are dropped on any thread.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    pub(crate) values: AtomicUsize,
    pub(crate) plain_bytes: AtomicUsize,
    pub(crate) stored_bytes: AtomicUsize,
    pub(crate) dictionaries: AtomicUsize,
    pub(crate) dictionary_bytes: AtomicUsize,
}

/// Every value that needs a dictionary holds a reference to it, and so does every block of the tier with such a value.
pub(crate) struct Dictionary {
    /// Unique in the process, because one tier holds two datasets during a full resync.
    pub(crate) id: u64,
    /// How many dictionaries the dataset has had before.
    pub(super) ordinal: u64,
    content: Box<[u8]>,
    tables: DDict<'static>,
    pub(crate) counters: Arc<Counters>,
}

impl Dictionary {
    /// Returns `None` if zstd rejects the content.
    pub(super) fn new(
        content: Vec<u8>,
        ordinal: u64,
        counters: &Arc<Counters>,
    ) -> Option<Arc<Dictionary>> {
        let dictionary = Dictionary {
            tables: DDict::try_create(&content)?,
            id: NEXT_ID.fetch_add(1, Relaxed),
            ordinal,
            content: content.into(),
            counters: counters.clone(),
        };
        counters.dictionaries.fetch_add(1, Relaxed);
        counters
            .dictionary_bytes
            .fetch_add(dictionary.memory(), Relaxed);
        Some(Arc::new(dictionary))
    }

    fn memory(&self) -> usize {
        self.content.len() + self.tables.sizeof()
    }

    /// Returns the `length` bytes that were compressed into `frame`, or `None` if the frame is damaged.
    pub(crate) fn expand(&self, frame: &[u8], length: usize) -> Option<Vec<u8>> {
        let mut plain = Vec::with_capacity(length);
        let expanded = DECODER
            .with_borrow_mut(|it| it.decompress_using_ddict(&mut plain, frame, &self.tables));
        (expanded == Ok(length)).then_some(plain)
    }
}

impl Drop for Dictionary {
    fn drop(&mut self) {
        let counters = &self.counters;
        counters.dictionaries.fetch_sub(1, Relaxed);
        counters.dictionary_bytes.fetch_sub(self.memory(), Relaxed);
    }
}

impl fmt::Debug for Dictionary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The content is users' data.
        write!(f, "dictionary {}", self.id)
    }
}

/// Compresses with one dictionary. It is several times as large as that, so only the newest has one.
pub(super) struct Encoder {
    pub(super) dictionary: Arc<Dictionary>,
    context: CCtx<'static>,
}

impl Encoder {
    pub(super) fn new(dictionary: Arc<Dictionary>) -> Option<Encoder> {
        let mut context = CCtx::try_create()?;
        // The entry has the length and the dictionary, so the frame need not repeat them.
        for parameter in [
            CParameter::Format(FrameFormat::Magicless),
            CParameter::ContentSizeFlag(false),
            CParameter::DictIdFlag(false),
        ] {
            context.set_parameter(parameter).ok()?;
        }
        let tables = CDict::try_create(&dictionary.content, LEVEL)?;
        context.set_cdict(tables).ok()?;
        Some(Encoder {
            dictionary,
            context,
        })
    }

    /// Replaces the contents of `frame`.
    pub(super) fn compress(&mut self, plain: &[u8], frame: &mut Vec<u8>) -> Option<()> {
        frame.clear();
        frame.reserve(zstd_safe::compress_bound(plain.len()));
        self.context.compress2(frame, plain).ok().map(drop)
    }
}

impl fmt::Debug for Encoder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "encoder of {:?}", self.dictionary)
    }
}
