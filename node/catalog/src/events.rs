//! Keyspace event classes for `notify-keyspace-events`.

bitflags::bitflags! {
    /// The classes of `notify-keyspace-events`.
    #[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
    pub struct Class: u32 {
        /// `K`: publish to `__keyspace@<db>__:<key>`.
        const KEYSPACE = 1 << 0;
        /// `E`: publish to `__keyevent@<db>__:<event>`.
        const KEYEVENT = 1 << 1;
        /// `g`
        const GENERIC = 1 << 2;
        /// `$`
        const STRING = 1 << 3;
        /// `l`
        const LIST = 1 << 4;
        /// `s`
        const SET = 1 << 5;
        /// `h`
        const HASH = 1 << 6;
        /// `z`
        const ZSET = 1 << 7;
        /// `x`
        const EXPIRED = 1 << 8;
        /// `e`
        const EVICTED = 1 << 9;
        /// `t`
        const STREAM = 1 << 10;
        /// `m`
        const KEY_MISS = 1 << 11;
        /// `n`
        const NEW = 1 << 12;
        /// `d`
        const MODULE = 1 << 13;
        /// `a`
        const ARRAY = 1 << 14;
        /// `S`: publish the affected subkeys (such as hash fields) to `__subkeyspace@<db>__:<key>`.
        const SUBKEYS_BY_KEY = 1 << 15;
        /// `T`: publish the affected subkeys to `__subkeyevent@<db>__:<event>`.
        const SUBKEYS_BY_EVENT = 1 << 16;
        /// `I`: publish the event to `__subkeyspaceitem@<db>__:<key>\n<subkey>` for each subkey.
        const EVENT_BY_SUBKEY = 1 << 17;
        /// `V`: publish the affected subkeys to `__subkeyspaceevent@<db>__:<event>|<key>`.
        const SUBKEYS_BY_BOTH = 1 << 18;
        /// `p`
        const PATH_HASH = 1 << 19;
        /// `o`
        const OVERWRITTEN = 1 << 20;
        /// `c`
        const TYPE_CHANGED = 1 << 21;
        /// All four subkey channels.
        const SUBKEYS = 15 << 15;
    }
}
