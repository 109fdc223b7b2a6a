//! A length field alone reserves no memory.

use almandine_cluster::frame::Frame;
use almandine_storage::formats::rdb::{Reader, Verify};
use almandine_storage::{Rng, Thresholds};

use crate::allocations::peak_of;

#[test]
fn frame_list_length_does_not_preallocate() {
    let frame = b"\x82\x04\x81\x0c\xdd\x52\xdd\xdd\x84\x30";
    let peak = peak_of(|| assert!(Frame::from_bytes(frame).is_err()));
    assert!(peak < 1 << 10, "{peak} bytes");
}

#[test]
fn rdb_string_length_does_not_preallocate() {
    let file = b"REDIS0010\x00\x01k\x80\x10\x00\x00\x00v".as_slice();
    let (limits, mut rng) = (Thresholds::default(), Rng::new(1));
    let peak = peak_of(|| {
        let mut reader = Reader::new(file, &limits, &mut rng, Verify::No).expect("a header");
        assert!(reader.next_item().is_err());
    });
    assert!(peak < 256 << 10, "{peak} bytes");
}
