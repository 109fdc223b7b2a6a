//! Cluster bus frames that are authenticated but malformed, as a faulty member might send.

use almandine_cluster::frame::Frame;
use almandine_tests::corpus::bus_frames;

use crate::allocations::peak_of;
use crate::{FuzzRng, inputs};

/// MessagePack markers that are followed by a length.
const LENGTHS: &[u8] = b"\xc4\xc5\xc6\xd9\xda\xdb\xdc\xdd\xde\xdf";

pub(crate) fn damaged(frame: &[u8], rng: &mut FuzzRng) -> Vec<u8> {
    let mut bytes = frame.to_vec();
    for _ in 0..=rng.below(3) {
        let at = rng.below(bytes.len());
        match rng.below(4) {
            0 => bytes.truncate(at + 1),
            1 => bytes.insert(at, rng.below(256) as u8),
            2 => bytes[at] = LENGTHS[rng.below(LENGTHS.len())],
            _ => bytes[at] ^= 1 << rng.below(8),
        }
    }
    bytes
}

#[test]
fn damaged_frame_is_rejected_or_round_trips() {
    let (frames, mut read, mut refused) = (bus_frames(), 0, 0);
    for seed in inputs(50_000) {
        let mut rng = FuzzRng::new(seed);
        let bytes = damaged(&frames[rng.below(frames.len())], &mut rng);
        let mut outcome = Err(String::new());
        let peak = peak_of(|| outcome = Frame::from_bytes(&bytes));
        let limit = 4096 + 10 * bytes.len() as isize;
        assert!(peak <= limit, "seed {seed}: {peak} bytes");
        match outcome {
            Ok(frame) => {
                let again = Frame::from_bytes(&frame.to_bytes());
                assert_eq!(again, Ok(frame), "seed {seed}");
                read += 1;
            }
            Err(_) => refused += 1,
        }
    }
    assert!(read + refused < 100 || read > 0 && refused > 0);
}
