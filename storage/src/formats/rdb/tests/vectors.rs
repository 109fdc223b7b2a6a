//! RDB tests for vector sets, including payloads from Redis 8.10.

use super::*;
use crate::VectorSet;
use crate::types::vector::{Quantization, Shape};

/// Each payload holds `a` (1 2 3), `b` (1 -2 4), `c` (0 0 1) and `d` (-1 0 0). In this one, `b` has attributes.
const INT8: &[u8] = b"\x07\x81\xbd\xe7-\xa2\xbb\x1e\xb4\x00\x02\x03\x02\x04\x02P\x01\x02\x02\x05\x01d\x05\x00\x05\x03\x81\
        \x00\x00\x02\x09\x02\x04\x02\x80\x01\x00\x00\x00\x02\x03\x02 \x02\x03\x02\x02\x02\x01\x02\x81?\xa1\
        \xf0\xa8\x00\x00\x00\x02\x02\x81?\x80\x00\x00?\x80\x00\x00\x05\x01c\x05\x00\x05\x03\x00\x00\x7f\x02\
        \x09\x02\x03\x02\x80\x01\x00\x00\x00\x02\x03\x02 \x02\x02\x02\x01\x02\x04\x02\x81?\x80\x00\x00\x00\
        \x00\x00\x02\x02\x81?\x80\x00\x00?\x80\x00\x00\x05\x01b\x05\x07{\"x\":1}\x05\x03 \xc1\x7f\x02\x09\
        \x02\x02\x02\x80\x01\x00\x00\x00\x02\x03\x02 \x02\x01\x02\x03\x02\x04\x02\x81?\x9c&\xde\x00\x00\x00\
        \x02\x02\x81?_t\x82@\x92\xa4v\x05\x01a\x05\x00\x05\x03*U\x7f\x02\x09\x02\x01\x02\x80\x01\x00\x00\x00\
        \x02\x03\x02 \x02\x02\x02\x03\x02\x04\x02\x81?\xa1\xf0\xa8\x00\x00\x00\x02\x02\x81?MA\xb2@owQ\x00\
        \x0f\x00\x81\xb6\x97s\x9d\x8d.\x88";
const FLOATS: &[u8] = b"\x07\x81\xbd\xe7-\xa2\xbb\x1e\xb4\x00\x02\x03\x02\x04\x02P\x00\x02\x00\x05\x01d\x05\x0c\x00\x00\x80\
        \xbf\x00\x00\x00\x00\x00\x00\x00\x00\x02\x0d\x02\x04\x02\x80\x01\x00\x00\x01\x02\x03\x02 \x02\x03\
        \x02\x02\x02\x01\x02\x81?\xa25\x9e\x00\x00\x00\x02\x02\x01\x02\x10\x02\x03\x02\x81?\x80\x00\x00\x00\
        \x00\x00\x00\x02\x81\x86-^\xf0?\x80\x00\x00\x05\x01c\x05\x0c\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\
        \x80?\x02\x0f\x02\x03\x02\x80\x01\x00\x00\x01\x02\x03\x02 \x02\x02\x02\x01\x02\x04\x02\x81?\x80\x00\
        \x00\x00\x00\x00\x02\x02\x03\x02\x10\x02\x02\x02\x01\x02\x04\x02\x81?\x80\x00\x00\x00\x00\x00\x02\
        \x02\x80?\x80\x00\x00\x05\x01b\x05\x0c\x82t_>\x82t\xdf\xbe\x82t_?\x02\x0e\x02\x02\x02\x80\x01\x00\
        \x00\x01\x02\x03\x02 \x02\x01\x02\x03\x02\x04\x02\x81?\x9b\xee\x90\x00\x00\x00\x02\x02\x02\x02\x10\
        \x02\x01\x02\x03\x02\x81>\xf3A\x8a\x00\x00\x00\x00\x02\x81\x00\x00\x00@@\x92\xa4v\x05\x01a\x05\x0cw\
        \xd6\x88>w\xd6\x08?\xb2AM?\x02\x11\x02\x01\x02\x80\x01\x00\x00\x02\x02\x03\x02 \x02\x02\x02\x03\x02\
        \x04\x02\x81?\xa25\x9e\x00\x00\x00\x02\x02\x02\x02\x10\x02\x02\x02\x03\x02\x81>\xf3A\x8a\x00\x00\x00\
        \x00\x02\x00\x02\x10\x02\x00\x02\x81?\x80\x00\x00@owQ\x00\x0f\x00\xd8$\x86\x9d\x1c)\x06\xce";
const BITS: &[u8] = b"\x07\x81\xbd\xe7-\xa2\xbb\x1e\xb4\x00\x02\x03\x02\x04\x02E\x02\x02\x00\x05\x01d\x05\x08\x00\x00\x00\
        \x00\x00\x00\x00\x00\x02\x09\x02\x04\x02\x80\x01\x00\x00\x00\x02\x03\x02\x0a\x02\x03\x02\x02\x02\x01\
        \x02\x81@\x00\x00\x00\x00\x00\x00\x02\x02\x81\x86-b@?\x80\x00\x00\x05\x01c\x05\x08\x04\x00\x00\x00\
        \x00\x00\x00\x00\x02\x10\x02\x03\x02\x80\x01\x00\x00\x02\x02\x03\x02\x0a\x02\x02\x02\x01\x02\x04\x02\
        \x81?\xaa\xaa\xab\x00\x00\x00\x01\x02\x01\x02\x05\x02\x01\x02\x81?\xaa\xaa\xab\x00\x00\x00\x00\x02\
        \x00\x02\x05\x02\x00\x02\x81\x86-X@?\x80\x00\x00\x05\x01b\x05\x08\x05\x00\x00\x00\x00\x00\x00\x00\
        \x02\x09\x02\x02\x02\x80\x01\x00\x00\x00\x02\x03\x02\x0a\x02\x01\x02\x03\x02\x04\x02\x81?\xaa\xaa\
        \xab\x00\x00\x00\x02\x02\x80@\x92\xa4v\x05\x01a\x05\x08\x07\x00\x00\x00\x00\x00\x00\x00\x02\x0d\x02\
        \x01\x02\x80\x01\x00\x00\x01\x02\x03\x02\x0a\x02\x02\x02\x03\x02\x04\x02\x81@\x00\x00\x00\x00\x00\
        \x00\x02\x02\x01\x02\x05\x02\x03\x02\x81?\xaa\xaa\xab\x00\x00\x00\x00\x02\x81?\x80\x00\x00@owQ\x00\
        \x0f\x00\xcf&:\xbb\x94\xca\xc1\xb7";
const REDUCED: &[u8] = b"\x07\x81\xbd\xe7-\xa2\xbb\x1e\xb4\x00\x02\x02\x02\x04\x02P\x01\x02\x01\x02\x03\x05\xc3\x0f\x18\x04:\
        \xcd\x13?:\xe0\x05\x03\x00\xbf \x0f\x00?\x05\x01d\x05\x02\x81\x81\x02\x09\x02\x04\x02\x80\x01\x00\
        \x00\x00\x02\x03\x02 \x02\x01\x02\x02\x02\x03\x02\x81@\x00\x00\x00\x00\x00\x00\x02\x02\x81?5\x04\xf3\
        ?Q\x05\xeb\x05\x01c\x05\x02\x7f\x7f\x02\x09\x02\x03\x02\x80\x01\x00\x00\x00\x02\x03\x02 \x02\x02\x02\
        \x01\x02\x04\x02\x81@\x00\x00\x00\x00\x00\x00\x02\x02\x81?5\x04\xf3?Q\x05\xeb\x05\x01b\x05\x026\x7f\
        \x02\x0c\x02\x02\x02\x80\x01\x00\x00\x01\x02\x03\x02 \x02\x01\x02\x03\x02\x04\x02\x81?\xf6\x90t\x00\
        \x00\x00\x02\x02\x00\x02\x10\x02\x00\x02\x81?kM\x16@\x8c\xb3\xf8\x05\x01a\x05\x02\x7f*\x02\x09\x02\
        \x01\x02\x80\x01\x00\x00\x00\x02\x03\x02 \x02\x02\x02\x03\x02\x04\x02\x81?\xf2B\xe5\x00\x00\x00\x02\
        \x02\x81?r\xdc\xe8@i\xb1\xe9\x00\x0f\x00\xa4hk\xc3\xfcY\x8cj";

fn set_of(payload: &[u8]) -> Option<VectorSet> {
    let limits = Thresholds::default();
    match restore(payload, &limits, &mut Rng::new(3), Verify::No) {
        Ok(Value::VectorSet(set)) => Some(set),
        Ok(other) => panic!("{other:?}"),
        Err(_) => None,
    }
}

fn vectors(set: &VectorSet) -> Vec<(&[u8], Vec<f32>)> {
    let names = set.names_from(b"", true);
    names
        .map(|name| (name, set.vector(name).expect("element exists")))
        .collect()
}

#[test]
fn loads_redis_payloads_exactly() {
    let set = set_of(INT8).expect("a set");
    let a = vec![0.992_125_9, 2.007_874, 3.0];
    let b = vec![1.007_874, -1.984_251_9, 4.0];
    let (c, d) = (vec![0.0, 0.0, 1.0], vec![-1.0, 0.0, 0.0]);
    let names: [&[u8]; 4] = [b"a", b"b", b"c", b"d"];
    let expected: Vec<_> = names.into_iter().zip([a, b, c, d]).collect();
    assert_eq!(vectors(&set), expected);
    assert_eq!(set.attributes(b"b"), Some(Some(b"{\"x\":1}".as_slice())));
    assert_eq!((set.attributes(b"a"), set.added()), (Some(None), 4));
    let set = set_of(FLOATS).expect("a set");
    assert_eq!(set.vector(b"b"), Some(vec![1.0, -2.0, 4.0]));
    let set = set_of(BITS).expect("a set");
    assert_eq!(set.vector(b"b"), Some(vec![1.0, -1.0, 1.0]));
    let shape = Shape {
        dimensions: 3,
        quantization: Quantization::Binary,
        links: 5,
    };
    assert_eq!(set.shape(), shape);
    let set = set_of(REDUCED).expect("a set");
    assert_eq!(set.vector(b"a"), Some(vec![3.464_101_6, 1.145_608_3]));
    assert_eq!(set.input_dimensions(), Some(3));
    let reduced = set.reduce(vec![1.0, 2.0, 3.0]);
    assert!((reduced[0] - 3.464_102).abs() < 1e-5 && (reduced[1] - 1.154_700_5).abs() < 1e-5);
}

#[test]
fn round_trips_vectors_attributes_and_links() {
    let quantizations = [Quantization::None, Quantization::Int8, Quantization::Binary];
    for (seed, quantization) in (1..).zip(quantizations) {
        let (mut rng, shape) = (
            Rng::new(seed),
            Shape {
                dimensions: 5,
                quantization,
                links: 4,
            },
        );
        let input = (quantization == Quantization::Int8).then_some(9);
        let mut set = VectorSet::new(shape, input, 1);
        for number in 0..200 {
            let vector: Vec<f32> = (0..5).map(|_| rng.below(99) as f32 - 50.0).collect();
            let name = format!("element {number}");
            set.add(name.as_bytes(), &vector, 20, &mut rng);
            let attributes = "{}".repeat(number % 3);
            set.set_attributes(
                name.as_bytes(),
                Some(attributes.as_bytes()).filter(|it| !it.is_empty()),
            );
        }
        let mut payload = Vec::new();
        dump(ValueRef::VectorSet(&set), Compression::Lzf, &mut payload);
        let restored = set_of(&payload).expect("restore payload");
        assert_eq!(vectors(&restored), vectors(&set));
        assert_eq!(
            (restored.shape(), restored.input_dimensions()),
            (set.shape(), set.input_dimensions())
        );
        for name in set.names_from(b"", true) {
            assert_eq!(restored.attributes(name), set.attributes(name));
            let links = |set: &VectorSet| -> Vec<Vec<Vec<u8>>> {
                let levels = set.links(name).expect("an element");
                let names = levels.map(|links| {
                    let mut names: Vec<_> = links.iter().map(|link| link.name.to_vec()).collect();
                    names.sort();
                    names
                });
                names.collect()
            };
            assert_eq!(links(&restored), links(&set));
        }
    }
}

#[test]
fn corrupt_sets_are_rejected_or_usable() {
    let (mut refused, mut used) = (0, 0);
    for payload in [INT8, FLOATS, BITS, REDUCED] {
        for at in 1..payload.len() - 10 {
            for flip in [1, 2, 0x80, 0xff] {
                let mut payload = payload.to_vec();
                payload[at] ^= flip;
                let Some(mut set) = set_of(&payload) else {
                    refused += 1;
                    continue;
                };
                used += 1;
                let vector = vec![1.0; set.shape().dimensions];
                let mut search = set.search(&vector, 10, Some(100));
                assert!(set.resume_search(&mut search, &mut { usize::MAX }, |_| (true, 0)));
                assert!(set.results(search).count() <= set.len());
                set.add(b"new", &vector, 10, &mut Rng::new(1));
                while let Some(name) = set.name(0).map(<[u8]>::to_vec) {
                    assert!(set.remove(&name));
                }
            }
        }
        for end in 0..payload.len() - 10 {
            let truncated = [&payload[..end], &payload[payload.len() - 10..]].concat();
            assert!(set_of(&truncated).is_none(), "{end}");
        }
    }
    assert!(refused > 1000 && used > 100, "{refused} {used}");
}
