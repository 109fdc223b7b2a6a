//! Command table entries for the geospatial commands.

use almandine_catalog::keys::KeyParser;
use almandine_catalog::{
    Acl, ArgNote, BeginSearch, Deprecated, FindKeys, Flags, Group, KeyFlags, KeySpec,
};

use super::{members, search};
use crate::{Command, Run};

const SOURCE: KeySpec = KeySpec::key(1, KeyFlags::RO_ACCESS);
const SEARCH_COMPLEXITY: &str = "O(log(M)+N) where M is the number of members and N is the number in the cells that cover the area";

/// Builds the key spec for STORE or STOREDIST. It is incomplete because the last occurrence of the option wins.
const fn store_key_spec(word: &'static str, from: i32) -> KeySpec {
    KeySpec {
        flags: KeyFlags::OW
            .union(KeyFlags::UPDATE)
            .union(KeyFlags::INCOMPLETE),
        begin: BeginSearch::Keyword(word, from),
        find: FindKeys::Range {
            last: 0,
            step: 1,
            limit: 0,
        },
    }
}

const FAMILY: Command = Command {
    acl: Acl::GEO,
    group: Group::Geo,
    ..Command::DEFAULTS
};

const READ: Command = Command {
    flags: Flags::READONLY,
    keys: &[SOURCE],
    ..FAMILY
};

pub static COMMANDS: &[Command] = &[
    Command {
        name: "geoadd",
        arity: -5,
        flags: Flags::DENYOOM.union(Flags::WRITE),
        keys: &[KeySpec::key(1, KeyFlags::RW.union(KeyFlags::UPDATE))],
        since: "3.2.0",
        summary: "Adds members to a geospatial index or updates their coordinates.",
        complexity: "O(log(N)) for each member",
        args: "key:key [condition=<NX|XX>] [change=CH] data=(longitude:double latitude:double member)...",
        notes: &[
            ArgNote::on("condition").since("6.2.0"),
            ArgNote::on("change").since("6.2.0"),
        ],
        run: Run::Keyspace(members::geoadd),
        ..FAMILY
    },
    Command {
        name: "geodist",
        arity: -4,
        since: "3.2.0",
        summary: "Returns the distance between two members.",
        complexity: "O(1)",
        args: "key:key member1 member2 [unit=<M|KM|FT|MI>]",
        run: Run::Keyspace(members::geodist),
        ..READ
    },
    Command {
        name: "geohash",
        arity: -2,
        since: "3.2.0",
        summary: "Returns the coordinates of members as geohashes.",
        complexity: "O(1) for each member",
        args: "key:key [member...]",
        run: Run::Keyspace(members::geohash),
        ..READ
    },
    Command {
        name: "geopos",
        arity: -2,
        since: "3.2.0",
        summary: "Returns longitude and latitude of members.",
        complexity: "O(1) for each member",
        args: "key:key [member...]",
        run: Run::Keyspace(members::geopos),
        ..READ
    },
    Command {
        name: "georadius",
        arity: -6,
        flags: Flags::DENYOOM.union(Flags::MOVABLEKEYS).union(Flags::WRITE),
        keys: &[
            SOURCE,
            store_key_spec("STORE", 6),
            store_key_spec("STOREDIST", 6),
        ],
        key_parser: Some(KeyParser::Georadius),
        since: "3.2.0",
        summary: "Returns or stores the members within a radius of a point.",
        complexity: SEARCH_COMPLEXITY,
        args: "key:key longitude:double latitude:double radius:double unit=<M|KM|FT|MI> [WITHCOORD] [WITHDIST] [WITHHASH] \
               [count-block=(COUNT count:integer [ANY])] [order=<ASC|DESC>] [store=<STORE storekey:key|STOREDIST storedistkey:key>]",
        deprecated: Deprecated::since(
            "6.2.0",
            "`GEOSEARCH key FROMLONLAT ... BYRADIUS`, or `GEOSEARCHSTORE`",
        ),
        notes: &[ArgNote::on("count-block/any").since("6.2.0")],
        run: Run::Keyspace(search::georadius),
        ..FAMILY
    },
    Command {
        name: "georadius_ro",
        arity: -6,
        since: "3.2.10",
        summary: "Returns the members within a radius of a point.",
        complexity: SEARCH_COMPLEXITY,
        args: "key:key longitude:double latitude:double radius:double unit=<M|KM|FT|MI> [WITHCOORD] [WITHDIST] [WITHHASH] \
               [count-block=(COUNT count:integer [ANY])] [order=<ASC|DESC>]",
        deprecated: Deprecated::since("6.2.0", "`GEOSEARCH key FROMLONLAT ... BYRADIUS`"),
        notes: &[ArgNote::on("count-block/any").since("6.2.0")],
        run: Run::Keyspace(search::georadius_ro),
        ..READ
    },
    Command {
        name: "georadiusbymember",
        arity: -5,
        flags: Flags::DENYOOM.union(Flags::MOVABLEKEYS).union(Flags::WRITE),
        keys: &[
            SOURCE,
            store_key_spec("STORE", 5),
            store_key_spec("STOREDIST", 5),
        ],
        key_parser: Some(KeyParser::Georadius),
        since: "3.2.0",
        summary: "Returns or stores the members within a radius of a given member.",
        complexity: SEARCH_COMPLEXITY,
        args: "key:key member radius:double unit=<M|KM|FT|MI> [WITHCOORD] [WITHDIST] [WITHHASH] \
               [count-block=(COUNT count:integer [ANY])] [order=<ASC|DESC>] [store=<STORE storekey:key|STOREDIST storedistkey:key>]",
        deprecated: Deprecated::since(
            "6.2.0",
            "`GEOSEARCH key FROMMEMBER ... BYRADIUS`, or `GEOSEARCHSTORE`",
        ),
        run: Run::Keyspace(search::georadiusbymember),
        ..FAMILY
    },
    Command {
        name: "georadiusbymember_ro",
        arity: -5,
        since: "3.2.10",
        summary: "Returns the members within a radius of a given member.",
        complexity: SEARCH_COMPLEXITY,
        args: "key:key member radius:double unit=<M|KM|FT|MI> [WITHCOORD] [WITHDIST] [WITHHASH] \
               [count-block=(COUNT count:integer [ANY])] [order=<ASC|DESC>]",
        deprecated: Deprecated::since("6.2.0", "`GEOSEARCH key FROMMEMBER ... BYRADIUS`"),
        run: Run::Keyspace(search::georadiusbymember_ro),
        ..READ
    },
    Command {
        name: "geosearch",
        arity: -7,
        since: "6.2.0",
        summary: "Returns the members in a circle, a rectangle or a polygon.",
        complexity: SEARCH_COMPLEXITY,
        args: "key:key [from=<FROMMEMBER member|FROMLONLAT fromlonlat=(longitude:double latitude:double)>] \
               by=<circle=(BYRADIUS radius:double unit=<M|KM|FT|MI>)|box=(BYBOX width:double height:double unit=<M|KM|FT|MI>)|\
               polygon=(BYPOLYGON num-vertices:integer vertices=(longitude:double latitude:double)...)> \
               [order=<ASC|DESC>] [count-block=(COUNT count:integer [ANY])] [WITHCOORD] [WITHDIST] [WITHHASH]",
        // BYPOLYGON is a Valkey extension, so this is a Valkey version.
        notes: &[ArgNote::on("by/polygon").since("9.0.0")],
        run: Run::Keyspace(search::geosearch),
        ..READ
    },
    Command {
        name: "geosearchstore",
        arity: -8,
        flags: Flags::DENYOOM.union(Flags::WRITE),
        keys: &[
            KeySpec::key(1, KeyFlags::OW.union(KeyFlags::UPDATE)),
            KeySpec::key(2, KeyFlags::RO_ACCESS),
        ],
        since: "6.2.0",
        summary: "Stores the members in a circle, a rectangle or a polygon.",
        complexity: SEARCH_COMPLEXITY,
        args: "destination:key source:key [from=<FROMMEMBER member|FROMLONLAT fromlonlat=(longitude:double latitude:double)>] \
               by=<circle=(BYRADIUS radius:double unit=<M|KM|FT|MI>)|box=(BYBOX width:double height:double unit=<M|KM|FT|MI>)|\
               polygon=(BYPOLYGON num-vertices:integer vertices=(longitude:double latitude:double)...)> \
               [order=<ASC|DESC>] [count-block=(COUNT count:integer [ANY])] [STOREDIST]",
        // BYPOLYGON is a Valkey extension, so this is a Valkey version.
        notes: &[ArgNote::on("by/polygon").since("9.0.0")],
        run: Run::Keyspace(search::geosearchstore),
        ..FAMILY
    },
];
