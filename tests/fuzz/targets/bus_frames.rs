//! Fuzzes the decoder of cluster bus frames. It sees only frames from authenticated nodes, but such a node may be
//! faulty or run another version.
#![no_main]

mod memory;

use almandine_cluster::frame::Frame;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    if let Ok(frame) = memory::bounded(bytes.len(), || Frame::from_bytes(bytes)) {
        assert_eq!(Frame::from_bytes(&frame.to_bytes()).as_ref(), Ok(&frame));
    }
});
