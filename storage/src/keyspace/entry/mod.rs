//! A key and its value, in a single allocation if the value is small.
//!
//! ```text
//! | access 24 bits, repr 5, no-evict 1, generation 1, TTL 1 | key length u32 | expiry i64, if TTL | payload | key | inline value |
//!
//! payload   int: i64        embstr, raw: value length u32        big: LongString        any collection: the handle
//! ```
//! The block size is derived from these fields and rounded up to an allocator size class, so a value of the same class
//! is overwritten in place.
#![expect(
    unsafe_code,
    reason = "one pointer and one block per key instead of four"
)]

mod compaction;
mod compressed;

use std::alloc::{self, Layout};
use std::mem::{ManuallyDrop, size_of};
use std::ptr::{self, NonNull};
use std::{fmt, slice};

use crate::keyspace::compression::{Compressed, Header};
use crate::keyspace::tier::Cold;
use crate::primitives::integer::{INT_DIGITS, canonical_int};
use crate::primitives::long_string::LongString;
use crate::primitives::table::Record;
use crate::types::collection::with_collections;
use crate::types::value::{Kind, Stored, Value, ValueRef};
use crate::{StrRef, StringEncoding, Tagged};

/// Strings longer than this many bytes get a separate allocation, so that APPEND need not copy them.
const INLINE_MAX: usize = 1280;
/// Maximum length of an `embstr` in bytes.
const EMBSTR_MAX: usize = 44;

const HEADER: usize = 8;
/// The alignment of a block, and so of its payload.
const ALIGN: usize = 8;
const HAS_TTL: u32 = 1 << 31;
const REPR_SHIFT: u32 = 24;
const REPR_MASK: u8 = 0x1f;
/// Set if the key is exempt from eviction.
const NO_EVICT: u32 = 1 << 29;
/// The bit by which a running snapshot distinguishes saved entries from unsaved ones; see `db/walk/mod.rs`.
pub(crate) const GENERATION: u32 = 1 << 30;
const ACCESS: u32 = (1 << REPR_SHIFT) - 1;
/// Header bits that carry over when an entry is replaced.
const INHERITED: u32 = ACCESS | GENERATION | NO_EVICT;

/// An owning thin pointer to a key, its metadata and its value.
#[repr(transparent)]
pub struct Entry(NonNull<u8>);

/// Generates `Repr` and the methods that dispatch on the collection type.
macro_rules! reprs {
    ($($name:ident $word:literal $write:ident;)*) => {
        /// The type of an entry's payload.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        #[repr(u8)]
        enum Repr {
            Int,
            Embstr,
            Raw,
            // Its neighbours are chosen so that the tests for an inline and for an encoded value are one comparison each.
            Compressed,
            Cold,
            Big,
            Tagged,
            $($name,)*
        }

        $(const _: () = assert!(Repr::$name as u8 <= REPR_MASK, "the header has no bits for this type");)*

        impl Repr {
            #[inline]
            const fn payload_size(self) -> usize {
                match self {
                    Repr::Int => 8,
                    Repr::Embstr | Repr::Raw => 4,
                    Repr::Big => size_of::<LongString>(),
                    Repr::Tagged => size_of::<Tagged>(),
                    Repr::Cold => size_of::<Cold>(),
                    Repr::Compressed => size_of::<Header>(),
                    $(Repr::$name => size_of::<crate::$name>(),)*
                }
            }
        }

        impl Entry {
            pub(crate) fn new(key: &[u8], value: Value, expire_at: Option<i64>, header_bits: u32) -> Self {
                // SAFETY: each payload's type matches its `Repr`.
                unsafe {
                    match value {
                        Value::String(bytes) if bytes.len() > INLINE_MAX => {
                            Entry::with_payload(key, Repr::Big, LongString::Owned(bytes), expire_at, header_bits)
                        }
                        Value::String(bytes) => Entry::string(key, &bytes, expire_at, header_bits),
                        Value::Text(bytes) => Entry::text(key, &bytes, expire_at, header_bits),
                        Value::Edited(bytes) => Entry::raw(key, bytes, expire_at, header_bits),
                        Value::Shared(bytes) if bytes.len() <= INLINE_MAX => {
                            Entry::string(key, &bytes, expire_at, header_bits)
                        }
                        Value::Shared(bytes) => {
                            Entry::with_payload(key, Repr::Big, LongString::Shared(bytes), expire_at, header_bits)
                        }
                        Value::Tagged(value) => Entry::with_payload(key, Repr::Tagged, value, expire_at, header_bits),
                        Value::Cold(value) => Entry::with_payload(key, Repr::Cold, value, expire_at, header_bits),
                        $(Value::$name(value) => {
                            Entry::with_payload(key, Repr::$name, value, expire_at, header_bits)
                        })*
                    }
                }
            }

            #[inline]
            pub(crate) fn stored(&self) -> Stored<'_> {
                let payload = self.payload();
                // SAFETY: `repr` identifies the payload type.
                unsafe {
                    Stored::Warm(match self.repr() {
                        Repr::Int => ValueRef::String(StrRef::Int(payload.cast::<i64>().read())),
                        Repr::Embstr | Repr::Raw => {
                            ValueRef::String(StrRef::Bytes(self.inline_bytes()))
                        }
                        Repr::Big => {
                            ValueRef::String(StrRef::Bytes((*payload.cast::<LongString>()).as_slice()))
                        }
                        Repr::Tagged => ValueRef::Tagged(&*payload.cast()),
                        Repr::Cold => return Stored::Cold(&*payload.cast()),
                        Repr::Compressed => return Stored::Compressed(Compressed::of(self)),
                        $(Repr::$name => ValueRef::$name(&*payload.cast()),)*
                    })
                }
            }

            $(
                /// Borrows the value mutably if it has this type.
                #[inline]
                pub(crate) fn $write(&mut self) -> Option<&mut crate::$name> {
                    // SAFETY: `repr` identifies the payload type, and the borrow is exclusive.
                    (self.repr() == Repr::$name).then(|| unsafe { &mut *self.payload().cast() })
                }
            )*

            pub(crate) fn into_value(self) -> Value {
                let entry = ManuallyDrop::new(self);
                let payload = entry.payload();
                // SAFETY: the payload is moved out once, then the block is freed without dropping it.
                unsafe {
                    let value = match entry.repr() {
                        Repr::Int | Repr::Embstr | Repr::Raw => entry.duplicate(),
                        Repr::Big => match payload.cast::<LongString>().read() {
                            LongString::Owned(bytes) => Value::String(bytes),
                            LongString::Shared(bytes) => Value::Shared(bytes),
                        },
                        Repr::Tagged => Value::Tagged(payload.cast::<Tagged>().read()),
                        Repr::Cold => Value::Cold(payload.cast::<Cold>().read()),
                        Repr::Compressed => {
                            let value = entry.duplicate();
                            ptr::drop_in_place(payload.cast::<Header>());
                            value
                        }
                        $(Repr::$name => Value::$name(payload.cast::<crate::$name>().read()),)*
                    };
                    entry.free();
                    value
                }
            }

            pub(crate) fn duplicate(&self) -> Value {
                let value = match self.stored() {
                    Stored::Warm(value) => value,
                    Stored::Cold(cold) => return Value::Cold(cold.clone()),
                    Stored::Compressed(compressed) => return compressed.expand(),
                };
                match value {
                    ValueRef::String(value) => match self.repr() {
                        Repr::Raw => Value::Edited(value.to_vec()),
                        Repr::Embstr => Value::Text(value.to_vec()),
                        _ => Value::String(value.to_vec()),
                    },
                    ValueRef::Tagged(value) => Value::Tagged(value.clone()),
                    $(ValueRef::$name(value) => Value::$name(value.clone()),)*
                }
            }
        }

        impl Drop for Entry {
            fn drop(&mut self) {
                let payload = self.payload();
                // SAFETY: the payload is dropped once, as the type that `repr` identifies, before the block is freed.
                unsafe {
                    match self.repr() {
                        Repr::Int | Repr::Embstr | Repr::Raw => {}
                        Repr::Big => ptr::drop_in_place(payload.cast::<LongString>()),
                        Repr::Tagged => ptr::drop_in_place(payload.cast::<Tagged>()),
                        Repr::Cold => ptr::drop_in_place(payload.cast::<Cold>()),
                        Repr::Compressed => ptr::drop_in_place(payload.cast::<Header>()),
                        $(Repr::$name => ptr::drop_in_place(payload.cast::<crate::$name>()),)*
                    }
                    self.free();
                }
            }
        }
    };
}
with_collections!(reprs);

// SAFETY: the block is owned by the entry alone, and every payload is Send.
unsafe impl Send for Entry {}

// SAFETY: one non-null pointer; nothing changes the key of an entry.
unsafe impl Record for Entry {
    type Sharing = ();

    #[inline]
    fn key(&self) -> &[u8] {
        Entry::key(self)
    }
}

impl Entry {
    /// Creates a string entry, integer-encoded if `bytes` is a canonical decimal.
    pub(crate) fn string(
        key: &[u8],
        bytes: &[u8],
        expire_at: Option<i64>,
        header_bits: u32,
    ) -> Self {
        match canonical_int(bytes) {
            Some(n) => Entry::int(key, n, expire_at, header_bits),
            None => Entry::text(key, bytes, expire_at, header_bits),
        }
    }

    /// Creates a string entry that is never integer-encoded.
    pub(crate) fn text(key: &[u8], bytes: &[u8], expire_at: Option<i64>, header_bits: u32) -> Self {
        if bytes.len() > INLINE_MAX {
            Entry::new(key, Value::String(bytes.to_vec()), expire_at, header_bits)
        } else {
            Entry::inline(key, bytes, bytes.len() > EMBSTR_MAX, expire_at, header_bits)
        }
    }

    pub(crate) fn int(key: &[u8], n: i64, expire_at: Option<i64>, header_bits: u32) -> Self {
        // SAFETY: the payload of `Repr::Int` is an i64.
        unsafe { Entry::with_payload(key, Repr::Int, n, expire_at, header_bits) }
    }

    /// Creates a string entry with the `raw` encoding, as after an in-place edit.
    pub(crate) fn raw(
        key: &[u8],
        bytes: Vec<u8>,
        expire_at: Option<i64>,
        header_bits: u32,
    ) -> Self {
        if bytes.len() > INLINE_MAX {
            Entry::new(key, Value::String(bytes), expire_at, header_bits)
        } else {
            Entry::inline(key, &bytes, true, expire_at, header_bits)
        }
    }

    fn inline(
        key: &[u8],
        bytes: &[u8],
        raw: bool,
        expire_at: Option<i64>,
        header_bits: u32,
    ) -> Self {
        let repr = if raw { Repr::Raw } else { Repr::Embstr };
        // SAFETY: the block has space for the value after the key, and the value is written at once.
        unsafe {
            let entry = Entry::allocate(key, repr, bytes.len(), expire_at, header_bits);
            let value = entry.inline_start();
            value.copy_from_nonoverlapping(bytes.as_ptr(), bytes.len());
            entry
        }
    }

    /// # Safety
    /// `T` must be the payload type of `repr`.
    unsafe fn with_payload<T>(
        key: &[u8],
        repr: Repr,
        value: T,
        expire_at: Option<i64>,
        header_bits: u32,
    ) -> Self {
        const { assert!(align_of::<T>() <= ALIGN) };
        debug_assert_eq!(repr.payload_size(), size_of::<T>());
        // SAFETY: the caller guarantees the payload type, and the payload is written at once.
        unsafe {
            let entry = Entry::allocate(key, repr, 0, expire_at, header_bits);
            entry.payload().cast::<T>().write(value);
            entry
        }
    }

    /// # Safety
    /// The caller must write the payload, or the inline value of a string, before the entry is used or dropped.
    unsafe fn allocate(
        key: &[u8],
        repr: Repr,
        inline: usize,
        expire_at: Option<i64>,
        header_bits: u32,
    ) -> Self {
        let key_len = u32::try_from(key.len()).expect("the protocol limits keys to 512 MiB");
        let layout = layout(repr, key.len(), inline, expire_at.is_some());
        let has_ttl = if expire_at.is_some() { HAS_TTL } else { 0 };
        // SAFETY: the layout covers the header, the expiry, the payload, the key and the inline value, in this order.
        unsafe {
            let Some(block) = NonNull::new(alloc::alloc(layout)) else {
                alloc::handle_alloc_error(layout)
            };
            block
                .cast::<u32>()
                .write((header_bits & INHERITED) | u32::from(repr as u8) << REPR_SHIFT | has_ttl);
            block.cast::<u32>().add(1).write(key_len);
            if let Some(at) = expire_at {
                block.cast::<i64>().add(1).write(at);
            }
            let entry = Entry(block);
            if matches!(repr, Repr::Embstr | Repr::Raw) {
                entry.payload().cast::<u32>().write(inline as u32);
            }
            entry
                .key_start()
                .copy_from_nonoverlapping(key.as_ptr(), key.len());
            entry
        }
    }

    #[inline]
    pub(crate) fn key(&self) -> &[u8] {
        // SAFETY: the header holds the length of the key in the block.
        unsafe { slice::from_raw_parts(self.key_start(), self.key_len()) }
    }

    /// Returns the expiry as Unix time in milliseconds, if any.
    #[inline]
    pub(crate) fn expire_at(&self) -> Option<i64> {
        // SAFETY: with `HAS_TTL` set, the expiry follows the header.
        self.has_ttl()
            .then(|| unsafe { self.0.cast::<i64>().add(1).read() })
    }

    #[inline]
    pub(crate) fn is_expired(&self, now_ms: i64) -> bool {
        self.expire_at().is_some_and(|at| at <= now_ms)
    }

    /// Sets the expiry. Adding or removing a TTL reallocates the entry.
    pub(crate) fn set_expire_at(&mut self, expire_at: Option<i64>) {
        if let (true, Some(at)) = (self.has_ttl(), expire_at) {
            // SAFETY: as in `expire_at`.
            unsafe { self.0.cast::<i64>().add(1).write(at) };
        } else if self.has_ttl() != expire_at.is_some() {
            self.rebuild(expire_at);
        }
    }

    /// Returns the 24 LRU or LFU bits.
    #[inline]
    pub(crate) fn access(&self) -> u32 {
        self.word() & ACCESS
    }

    /// Sets the access bits. Skips redundant writes to keep the cache line clean.
    #[inline]
    pub(crate) fn set_access(&mut self, access: u32) {
        let word = (self.word() & !ACCESS) | (access & ACCESS);
        if word != self.word() {
            // SAFETY: the block starts with this word.
            unsafe { self.0.cast::<u32>().write(word) };
        }
    }

    /// Returns the unshifted generation bit: [`GENERATION`] or 0.
    #[inline]
    pub(crate) fn generation(&self) -> u32 {
        self.word() & GENERATION
    }

    /// Returns the header bits that a replacement entry inherits.
    #[inline]
    pub(crate) fn inherited_bits(&self) -> u32 {
        self.word() & INHERITED
    }

    #[inline]
    pub(crate) fn is_no_evict(&self) -> bool {
        self.word() & NO_EVICT != 0
    }

    /// Returns the unshifted no-evict bit.
    #[inline]
    pub(crate) fn no_evict_bit(&self) -> u32 {
        self.word() & NO_EVICT
    }

    pub(crate) fn set_no_evict(&mut self, is_no_evict: bool) {
        let word = (self.word() & !NO_EVICT) | if is_no_evict { NO_EVICT } else { 0 };
        // SAFETY: the block starts with this word.
        unsafe { self.0.cast::<u32>().write(word) };
    }

    pub(crate) fn set_generation(&mut self, generation: u32) {
        let word = (self.word() & !GENERATION) | (generation & GENERATION);
        // SAFETY: the block starts with this word.
        unsafe { self.0.cast::<u32>().write(word) };
    }

    /// Returns a string's encoding, for OBJECT ENCODING.
    pub(crate) fn string_encoding(&self) -> Option<StringEncoding> {
        match self.repr() {
            Repr::Int => Some(StringEncoding::Int),
            Repr::Embstr => Some(StringEncoding::Embstr),
            Repr::Raw | Repr::Big | Repr::Tagged => Some(StringEncoding::Raw),
            _ => None,
        }
    }

    pub(crate) fn kind(&self) -> Kind {
        self.stored().kind()
    }

    /// Borrows the string mutably if it is allocated separately.
    #[inline]
    pub(crate) fn long_mut(&mut self) -> Option<&mut LongString> {
        // SAFETY: `repr` identifies the payload type, and the borrow is exclusive.
        (self.repr() == Repr::Big).then(|| unsafe { &mut *self.payload().cast() })
    }

    #[inline]
    pub(crate) fn tagged_mut(&mut self) -> Option<&mut Tagged> {
        // SAFETY: `repr` identifies the payload type, and the borrow is exclusive.
        (self.repr() == Repr::Tagged).then(|| unsafe { &mut *self.payload().cast() })
    }

    #[inline]
    pub(crate) fn cold(&self) -> Option<&Cold> {
        // SAFETY: `repr` identifies the payload type.
        (self.repr() == Repr::Cold).then(|| unsafe { &*self.payload().cast() })
    }

    pub(crate) fn cold_mut(&mut self) -> Option<&mut Cold> {
        // SAFETY: `repr` identifies the payload type, and the borrow is exclusive.
        (self.repr() == Repr::Cold).then(|| unsafe { &mut *self.payload().cast() })
    }

    /// Overwrites an inline string in place. Returns `false` if the new value needs a different size class or
    /// representation.
    #[inline]
    pub(crate) fn overwrite(&mut self, bytes: &[u8]) -> bool {
        let repr = self.repr();
        if !matches!(repr, Repr::Embstr | Repr::Raw) || bytes.len() > INLINE_MAX {
            return false;
        }
        let has_ttl = self.has_ttl();
        let (old, new) = (self.inline_len(), bytes.len());
        if block_size(repr, self.key_len(), old, has_ttl)
            != block_size(repr, self.key_len(), new, has_ttl)
            || (new <= INT_DIGITS && canonical_int(bytes).is_some())
        {
            return false;
        }
        let repr = if new > EMBSTR_MAX {
            Repr::Raw
        } else {
            Repr::Embstr
        };
        // SAFETY: the new length yields the same block size, and the borrow is exclusive.
        unsafe {
            let word = (self.word() & (INHERITED | HAS_TTL)) | u32::from(repr as u8) << REPR_SHIFT;
            self.0.cast::<u32>().write(word);
            self.payload().cast::<u32>().write(new as u32);
            self.inline_start()
                .copy_from_nonoverlapping(bytes.as_ptr(), new);
        }
        true
    }

    /// Overwrites an integer in place. Returns `false` if the value is not integer-encoded.
    #[inline]
    pub(crate) fn overwrite_int(&mut self, n: i64) -> bool {
        let is_int = self.repr() == Repr::Int;
        if is_int {
            // SAFETY: the payload of `Repr::Int` is an i64.
            unsafe { self.payload().cast::<i64>().write(n) };
        }
        is_int
    }

    /// Returns the block size in bytes, excluding the value's separate allocations.
    pub(crate) fn block_memory(&self) -> usize {
        self.layout().size()
    }

    /// Returns the bytes that the value owns outside the block, estimated from `samples` members (0 means all).
    pub(crate) fn heap_memory(&self, samples: usize) -> usize {
        match self.value() {
            // SAFETY: `repr` identifies the payload type.
            _ if self.repr() == Repr::Big => unsafe {
                (*self.payload().cast::<LongString>()).memory()
            },
            value => value.map_or(0, |value| value.memory(samples)),
        }
    }

    /// Returns the block's address.
    #[inline]
    pub(crate) fn address(&self) -> usize {
        self.0.as_ptr().addr()
    }

    /// Reallocates the block to add or remove the expiry field.
    fn rebuild(&mut self, expire_at: Option<i64>) {
        let (repr, inline) = (self.repr(), self.inline_len());
        // SAFETY: the payload and inline bytes are moved bitwise; the old block is freed without dropping them.
        unsafe {
            let new = Entry::allocate(self.key(), repr, inline, expire_at, self.inherited_bits());
            ptr::copy_nonoverlapping(self.payload(), new.payload(), repr.payload_size());
            ptr::copy_nonoverlapping(self.inline_start(), new.inline_start(), inline);
            let old = ManuallyDrop::new(std::mem::replace(self, new));
            old.free();
        }
    }

    #[inline]
    fn word(&self) -> u32 {
        // SAFETY: the block starts with this word.
        unsafe { self.0.cast::<u32>().read() }
    }

    #[inline]
    fn repr(&self) -> Repr {
        // SAFETY: `allocate` and `overwrite` store only valid `Repr` values in these bits.
        unsafe { std::mem::transmute::<u8, Repr>((self.word() >> REPR_SHIFT) as u8 & REPR_MASK) }
    }

    #[inline]
    fn has_ttl(&self) -> bool {
        self.word() & HAS_TTL != 0
    }

    #[inline]
    fn key_len(&self) -> usize {
        // SAFETY: the second word of the block.
        unsafe { self.0.cast::<u32>().add(1).read() as usize }
    }

    #[inline]
    fn inline_len(&self) -> usize {
        match self.repr() {
            // SAFETY: the payload of an inline value starts with its length.
            Repr::Embstr | Repr::Raw | Repr::Compressed => unsafe {
                self.payload().cast::<u32>().read() as usize
            },
            _ => 0,
        }
    }

    #[inline]
    fn payload(&self) -> *mut u8 {
        let offset = if self.has_ttl() { HEADER + 8 } else { HEADER };
        // SAFETY: within the block.
        unsafe { self.0.as_ptr().add(offset) }
    }

    #[inline]
    fn key_start(&self) -> *mut u8 {
        // SAFETY: within the block.
        unsafe { self.payload().add(self.repr().payload_size()) }
    }

    #[inline]
    fn inline_start(&self) -> *mut u8 {
        // SAFETY: within the block, or one past it where nothing is inline.
        unsafe { self.key_start().add(self.key_len()) }
    }

    #[inline]
    fn inline_bytes(&self) -> &[u8] {
        // SAFETY: the payload holds the length of the inline value.
        unsafe { slice::from_raw_parts(self.inline_start(), self.inline_len()) }
    }

    /// Returns the block size in bytes, including any inline value.
    #[inline]
    pub(crate) fn size(&self) -> usize {
        self.layout().size()
    }

    fn layout(&self) -> Layout {
        layout(
            self.repr(),
            self.key_len(),
            self.inline_len(),
            self.has_ttl(),
        )
    }

    /// # Safety
    /// The payload was moved out or dropped; the entry is never used again.
    unsafe fn free(&self) {
        // SAFETY: allocated with this layout.
        unsafe { alloc::dealloc(self.0.as_ptr(), self.layout()) };
    }
}

impl fmt::Debug for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({:?})", self.key().escape_ascii(), self.repr())
    }
}

/// Returns the block's size class: multiples of 8 up to 64, of 16 up to 128, then four classes per doubling.
#[inline]
fn block_size(repr: Repr, key: usize, inline: usize, has_ttl: bool) -> usize {
    let used = HEADER + if has_ttl { 8 } else { 0 } + repr.payload_size() + key + inline;
    if used <= 64 {
        return used.next_multiple_of(8);
    }
    let step = (used - 1).next_power_of_two() / 8;
    used.next_multiple_of(step.max(16))
}

fn layout(repr: Repr, key: usize, inline: usize, has_ttl: bool) -> Layout {
    Layout::from_size_align(block_size(repr, key, inline, has_ttl), ALIGN)
        .expect("lengths of 32 bits fit the address space")
}

#[cfg(test)]
mod tests;
