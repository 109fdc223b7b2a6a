//! RDB opcodes.

/// Byte values below these opcodes are value types.
pub(super) mod opcode {
    /// Redis 8.12: the key that follows is never evicted.
    pub(in crate::formats::rdb) const NO_EVICTION: u8 = 241;
    /// Redis 8.10: a field name template for compact hashes.
    pub(in crate::formats::rdb) const TEMPLATE: u8 = 242;
    /// Valkey 9.2: a command that was run while the file was written.
    pub(in crate::formats::rdb) const COMMAND: u8 = 242;
    /// Redis 8.6: module metadata for the next key.
    pub(in crate::formats::rdb) const METADATA: u8 = 243;
    /// Valkey 9.0: slot import state.
    pub(in crate::formats::rdb) const SLOT_IMPORT: u8 = 243;
    /// Sizes of the slot whose keys follow.
    pub(in crate::formats::rdb) const SLOT_INFO: u8 = 244;
    /// A library of functions.
    pub(in crate::formats::rdb) const FUNCTION: u8 = 245;
    /// A function library in the format of the Redis 7.0 release candidates.
    pub(in crate::formats::rdb) const OLD_FUNCTION: u8 = 246;
    /// Module AUX data.
    pub(in crate::formats::rdb) const MODULE: u8 = 247;
    /// Seconds since the last access to the key that follows.
    pub(in crate::formats::rdb) const IDLE: u8 = 248;
    /// The LFU counter of the next key.
    pub(in crate::formats::rdb) const FREQUENCY: u8 = 249;
    /// An AUX field: file metadata as a name and a value.
    pub(in crate::formats::rdb) const AUX: u8 = 250;
    /// RESIZEDB: key count hints.
    pub(in crate::formats::rdb) const SIZES: u8 = 251;
    /// The next key's expiry in milliseconds.
    pub(in crate::formats::rdb) const EXPIRE_MS: u8 = 252;
    /// The next key's expiry in seconds.
    pub(in crate::formats::rdb) const EXPIRE_S: u8 = 253;
    /// The database of the keys that follow.
    pub(in crate::formats::rdb) const SELECT: u8 = 254;
    /// End of file.
    pub(in crate::formats::rdb) const END: u8 = 255;
}
