//! Cluster bus frames that are authenticated but malformed, as a faulty member might send.

use almandine_cluster::frame::Frame;
use almandine_tests::corpus::bus_frames;

use crate::allocations::peak_of;
use crate::{Dice, inputs};

/// MessagePack markers that are followed by a length.
const LENGTHS: &[u8] = b"\xc4\xc5\xc6\xd9\xda\xdb\xdc\xdd\xde\xdf";

fn damaged(frame: &[u8], dice: &mut Dice) -> Vec<u8> {
    let mut bytes = frame.to_vec();
    for _ in 0..=dice.below(3) {
        let at = dice.below(bytes.len());
        match dice.below(4) {
            0 => bytes.truncate(at + 1),
            1 => bytes.insert(at, dice.below(256) as u8),
            2 => bytes[at] = LENGTHS[dice.below(LENGTHS.len())],
            _ => bytes[at] ^= 1 << dice.below(8),
        }
    }
    bytes
}

#[test]
fn a_damaged_frame_is_refused_or_means_the_same_when_it_is_passed_on() {
    let (frames, mut read, mut refused) = (bus_frames(), 0, 0);
    for seed in inputs(50_000) {
        let mut dice = Dice::new(seed);
        let bytes = damaged(&frames[dice.below(frames.len())], &mut dice);
        let mut outcome = Err(String::new());
        let peak = peak_of(|| outcome = Frame::from_bytes(&bytes));
        let most = 4096 + 10 * bytes.len() as isize;
        assert!(peak <= most, "seed {seed}: {peak} bytes");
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
