//! Command table entries for bitmaps.

use almandine_catalog::keys::KeyParser;
use almandine_catalog::{Acl, ArgNote, Flags, Group, KeyFlags, KeySpec};

use super::{combine, count, fields, position};
use crate::{Command, Run};

const READ: &[KeySpec] = &[KeySpec::key(1, KeyFlags::RO_ACCESS)];
const CHANGE: KeyFlags = KeyFlags::RW_ACCESS_UPDATE;

const FAMILY: Command = Command {
    acl: Acl::BITMAP,
    group: Group::Bitmap,
    ..Command::DEFAULTS
};

pub static COMMANDS: &[Command] = &[
    Command {
        name: "bitcount",
        arity: -2,
        flags: Flags::READONLY,
        keys: READ,
        since: "2.6.0",
        summary: "Counts the set bits in a string.",
        complexity: "O(N) where N is the length of the range",
        args: "key:key [range=(start:integer end:integer [unit=<BYTE|BIT>])]",
        notes: &[ArgNote::on("range/unit").since("7.0.0")],
        run: Run::Keyspace(count::bitcount),
        ..FAMILY
    },
    Command {
        name: "bitfield",
        arity: -2,
        flags: Flags::DENYOOM.union(Flags::WRITE),
        keys: &[KeySpec::key(1, CHANGE.union(KeyFlags::VARIABLE_FLAGS))],
        key_parser: Some(KeyParser::Bitfield),
        since: "3.2.0",
        summary: "Reads and writes integers of any width in a string.",
        complexity: "O(1) for each operation",
        args: "key:key [operation=<GET get-block=(encoding offset:integer)|write=([OVERFLOW overflow-block=<WRAP|SAT|FAIL>] write-operation=<SET set-block=(encoding offset:integer value:integer)|INCRBY incrby-block=(encoding offset:integer increment:integer)>)>...]",
        run: Run::Keyspace(fields::bitfield),
        ..FAMILY
    },
    Command {
        name: "bitfield_ro",
        arity: -2,
        flags: Flags::FAST.union(Flags::READONLY),
        keys: READ,
        since: "6.0.0",
        summary: "Reads integers of any width in a string.",
        complexity: "O(1) for each operation",
        args: "key:key [{GET get-block=(encoding offset:integer)}...]",
        run: Run::Keyspace(fields::bitfield_ro),
        ..FAMILY
    },
    Command {
        name: "bitop",
        arity: -4,
        flags: Flags::DENYOOM.union(Flags::WRITE),
        keys: &[
            KeySpec::key(2, KeyFlags::OW.union(KeyFlags::UPDATE)),
            KeySpec::keys(3, -1, KeyFlags::RO_ACCESS),
        ],
        since: "2.6.0",
        summary: "Applies a bitwise operation to strings and stores the result.",
        complexity: "O(N) where N is the total length of the strings",
        args: "operation=<AND|OR|XOR|NOT|DIFF|DIFF1|ANDOR|ONE> destkey:key key:key...",
        run: Run::Keyspace(combine::bitop),
        ..FAMILY
    },
    Command {
        name: "bitpos",
        arity: -3,
        flags: Flags::READONLY,
        keys: READ,
        since: "2.8.7",
        summary: "Searches a string for a 0 or a 1, and returns its bit offset.",
        complexity: "O(N) where N is the length of the range",
        args: "key:key bit:integer [range=(start:integer [end-unit-block=(end:integer [unit=<BYTE|BIT>])])]",
        notes: &[ArgNote::on("range/end-unit-block/unit").since("7.0.0")],
        run: Run::Keyspace(position::bitpos),
        ..FAMILY
    },
    Command {
        name: "bitrangeintarray",
        arity: -4,
        flags: Flags::READONLY,
        keys: &[KeySpec::key(1, KeyFlags::RO_ACCESS)],
        since: "8.12.0",
        summary: "Returns the offsets of the set or clear bits in a range.",
        complexity: "O(N) where N is the length of the range",
        args: "key:key start:integer end:integer [unit=<BYTE|BIT>] [LIMIT count:integer] [ZEROS]",
        run: Run::Keyspace(super::list::bitrangeintarray),
        ..FAMILY
    },
    Command {
        name: "getbit",
        arity: 3,
        flags: Flags::FAST.union(Flags::READONLY),
        keys: READ,
        since: "2.2.0",
        summary: "Returns the bit at an offset in a string.",
        complexity: "O(1)",
        args: "key:key offset:integer",
        run: Run::Keyspace(super::getbit),
        ..FAMILY
    },
    Command {
        name: "setbit",
        arity: 4,
        flags: Flags::DENYOOM.union(Flags::WRITE),
        keys: &[KeySpec::key(1, CHANGE)],
        since: "2.2.0",
        summary: "Sets or clears the bit at an offset and returns its previous value.",
        complexity: "O(1)",
        args: "key:key offset:integer value:integer",
        run: Run::Keyspace(super::setbit),
        ..FAMILY
    },
];
