//! Starts writeback of a file as it grows, so that the final fsync has little left to do.
//!
//! ```text
//!   earlier steps   last step        new
//!   ──────────────┼────────────────┼────────────▶
//!   written         in writeback     dirty
//! ```
//!
//! Periodic fsyncs would also work, but each one forces a file system commit and a disk cache flush, which slows other
//! processes on the host. Nothing is durable before the final fsync.

use std::fs::File;
use std::io;

use almandine_platform::fs::{Until, write_out};

/// Bytes submitted for writeback at once (`rdb-save-incremental-fsync`, `aof-rewrite-incremental-fsync`). The kernel is
/// not preempted during the submission, so Redis's 4 MiB would stall clients on a busy CPU.
const STEP: u64 = 512 << 10;

/// The writeback progress of one file.
#[derive(Debug, Default)]
pub(super) struct WriteBehind {
    /// Writeback has completed up to this offset.
    done: u64,
    /// Writeback has started up to this offset.
    submitted: u64,
}

impl WriteBehind {
    /// Records that the file has grown to `size`. Blocks while the disk is more than one step behind.
    ///
    /// # Errors
    /// Fails if writeback fails.
    pub(super) fn advance(&mut self, file: &mut File, size: u64) -> io::Result<()> {
        if size - self.submitted < STEP {
            return Ok(());
        }
        write_out(file, self.done, self.submitted, Until::Done)?;
        write_out(file, self.submitted, size, Until::Started)?;
        (self.done, self.submitted) = (self.submitted, size);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    #[test]
    fn writes_back_in_steps() {
        let path = std::env::temp_dir().join(format!("write-behind-{}", std::process::id()));
        let mut file = File::create(&path).expect("file creation succeeds");
        let mut behind = WriteBehind::default();
        let (part, mut size) = (vec![7; 128 << 10], 0);
        let mut seen = Vec::new();
        for _ in 0..10 {
            file.write_all(&part).expect("write succeeds");
            size += part.len() as u64;
            behind.advance(&mut file, size).expect("writeback succeeds");
            seen.push((behind.done >> 10, behind.submitted >> 10));
        }
        let expected = [(0, 0), (0, 512), (512, 1024)]
            .map(|step| [step; 4])
            .concat();
        assert_eq!(seen, expected[1..11]);
        let length = std::fs::metadata(&path).expect("the file exists").len();
        std::fs::remove_file(&path).expect("file removal succeeds");
        assert_eq!(length, size);
    }
}
