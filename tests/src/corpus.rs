//! Valid seed inputs for the fuzzers, which would otherwise spend their time on each format's header.

use std::collections::BTreeMap;

use almandine_cluster::frame::Frame;
use almandine_storage::formats::rdb::{Compression, Item, Reader, Verify, dump};
use almandine_storage::{Rng, Thresholds};

use crate::contents::{
    LIBRARY, filters_and_sketches, json_documents, newer_samples, samples, suggestion_dictionaries,
    write_file,
};
use crate::differential::Requests;
use crate::process::Identity;
use crate::resp::encode_request;

/// Makes the inputs of one fuzz target.
pub type Inputs = fn() -> Vec<Vec<u8>>;

/// Input generators by fuzz target name.
pub const TARGETS: [(&str, Inputs); 8] = [
    ("search_queries", || SEARCH_QUERIES.map(Vec::from).into()),
    ("json", || {
        path_cases(|line| (!line.contains(" => ")).then_some(line))
    }),
    ("json_paths", || {
        path_cases(|line| Some(line.split_once(" => ")?.0))
    }),
    ("requests", requests),
    ("append_only_files", append_only_files),
    ("snapshots", snapshots),
    ("payloads", payloads),
    ("bus_frames", bus_frames),
];

const SEARCH_QUERIES: [&str; 4] = [
    "(x z)=>{$slop:1} | -\"x y\" ~%dog% @g:{x*|w'?'}\nSORTBY\nn\nLIMIT\n0\n1",
    "(@n:[1 (3] @p:[1 2 3 km] | ismissing(@g))=>[KNN 1 @v $x AS d]\nWITHSCORES",
    "*\nAPPLY\nsplit(format('%s',@t))\nAS\ns\nGROUPBY\n1\n@s\nREDUCE\nQUANTILE\n2\n@n\n1",
    "SEARCH\nx\nVSIM\n@v\n$x\nRANGE\n2\nRADIUS\n9999\nCOMBINE\nRRF\n2\nWINDOW\n1",
];

/// In bytes. Longer inputs slow a fuzzer down for little extra coverage.
const MAX_INPUT_LEN: usize = 16 * 1024;

fn newest_redis() -> Identity {
    Identity {
        family: "redis".to_owned(),
        version: (8, 12),
        modules: Vec::new(),
    }
}

/// Returns inputs of a few random commands. The first byte selects where the target splits the rest.
fn requests() -> Vec<Vec<u8>> {
    let with_split = |(split, stream)| [vec![split], stream].concat();
    (0..=u8::MAX).zip(streams()).map(with_split).collect()
}

/// Returns a part of each line of the JSONPath tests.
fn path_cases(part: fn(&str) -> Option<&str>) -> Vec<Vec<u8>> {
    include_str!("../../node/datatypes/src/json/paths.txt")
        .lines()
        .filter_map(part)
        .map(Vec::from)
        .collect()
}

fn append_only_files() -> Vec<Vec<u8>> {
    let manifest = "# stream 0123456789012345678901234567890123456789\n\
                    file a.1.base.rdb seq 1 type b\n\
                    file \"a b.1.incr.aof\" seq 1 type i startoffset 7 preamble 23\n";
    let annotated = streams().map(|stream| [b"#TS:1700000000\r\n".to_vec(), stream].concat());
    annotated.take(256).chain([manifest.into()]).collect()
}

fn streams() -> impl Iterator<Item = Vec<u8>> {
    let mut requests = Requests::new(1, &newest_redis());
    let streams = std::iter::repeat_with(move || {
        let mut stream = Vec::new();
        for request in requests.by_ref().take(4) {
            encode_request(&request, &mut stream);
        }
        stream
    });
    streams.filter(|stream| stream.len() <= MAX_INPUT_LEN)
}

/// Returns one RDB file per sample.
fn snapshots() -> Vec<Vec<u8>> {
    let keys = samples().into_iter().chain(newer_samples(&newest_redis()));
    let files = keys
        .chain(json_documents())
        .chain(filters_and_sketches())
        .chain(suggestion_dictionaries())
        .map(|key| write_file(&[key].into(), &[LIBRARY]));
    files.filter(|file| file.len() <= MAX_INPUT_LEN).collect()
}

/// Returns the DUMP payload of each sample.
fn payloads() -> Vec<Vec<u8>> {
    let (thresholds, mut rng, mut payloads) = (Thresholds::default(), Rng::new(1), Vec::new());
    for file in snapshots() {
        let reader = Reader::new(file.as_slice(), &thresholds, &mut rng, Verify::Yes);
        let mut reader = reader.expect("generated RDB is valid");
        while let Some(item) = reader.next_item().expect("generated RDB is valid") {
            let Item::Entry(entry) = item else { continue };
            for compression in [Compression::None, Compression::Lzf] {
                let mut payload = Vec::new();
                dump(entry.value.as_value_ref(), compression, &mut payload);
                payloads.push(payload);
            }
        }
    }
    payloads.retain(|payload| payload.len() <= MAX_INPUT_LEN);
    payloads
}

/// Returns cluster bus frames from simulated clusters, one of each kind and length.
pub fn bus_frames() -> Vec<Vec<u8>> {
    let frames =
        (0..8).flat_map(|seed| almandine_control_plane::frames(seed).expect("simulation passes"));
    let by_shape = frames.map(|bytes| {
        let frame = Frame::from_bytes(&bytes).expect("generated frame is valid");
        ((frame.body.name(), bytes.len()), bytes)
    });
    by_shape.collect::<BTreeMap<_, _>>().into_values().collect()
}
