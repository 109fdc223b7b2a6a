//! Decompresses the files that Valkey 9.2 writes with `rdbcompression lz4` or `zstd`.
//!
//! ```text
//! | VCS | version 1 | codec: 1 LZ4, 2 Zstandard | 0 | content: 1 RDB | one frame that holds an RDB file |
//! ```

use std::fmt;
use std::io::{self, Read};

use super::error::DecodeError;
use super::input::{Frame, Input, Stream};

pub(super) const MAGIC: &[u8] = b"VCS";

/// The RDB data of a file that may be compressed.
pub(super) enum Contents<R: Read> {
    Plain(R),
    Lz4(Box<lz4_flex::frame::FrameDecoder<Frame<R>>>),
    Zstd(Box<zstd::Decoder<'static, Frame<R>>>),
}

/// Reads the envelope, if `source` has one.
pub(super) fn open<R: Read>(source: R) -> Result<Stream<Contents<R>>, DecodeError> {
    let mut file = Stream::new(source);
    if file.peek(MAGIC.len())? != MAGIC {
        return Ok(file.map_source(Contents::Plain));
    }
    file.disable_checksum();
    Ok(Stream::new(match file.array()? {
        [_, _, _, 1, 1, 0, 1] => {
            Contents::Lz4(Box::new(lz4_flex::frame::FrameDecoder::new(Frame(file))))
        }
        [_, _, _, 1, 2, 0, 1] => Contents::Zstd(Box::new(
            zstd::Decoder::with_buffer(Frame(file))?.single_frame(),
        )),
        _ => return Err(DecodeError::unsupported("an unknown kind of compression")),
    }))
}

impl<R: Read> Stream<Contents<R>> {
    /// Returns the number of bytes consumed from the file, as opposed to its decompressed contents.
    pub(super) fn file_offset(&self) -> u64 {
        match self.source() {
            Contents::Plain(_) => self.offset(),
            Contents::Lz4(decoder) => decoder.get_ref().0.offset(),
            Contents::Zstd(decoder) => decoder.get_ref().0.offset(),
        }
    }

    fn is_compressed(&self) -> bool {
        !matches!(self.source(), Contents::Plain(_))
    }

    /// Distinguishes a damaged frame, which the codecs report as an I/O error, from a failed system call.
    pub(super) fn classify(&self, error: DecodeError) -> DecodeError {
        match error {
            DecodeError::Io(error) if self.is_compressed() && error.raw_os_error().is_none() => {
                DecodeError::Decompression(error)
            }
            error => error,
        }
    }

    /// Reads the end of the frame, whose checksum replaces that of the RDB data.
    pub(super) fn finish_frame(&mut self) -> Result<(), DecodeError> {
        if self.is_compressed() && !self.peek(1)?.is_empty() {
            return Err(DecodeError::Corrupt(
                "the compressed data continues after the snapshot",
            ));
        }
        Ok(())
    }

    /// Returns the buffered bytes from [`Self::file_offset`] on, and the file.
    pub(super) fn into_rest_of_file(self) -> (Vec<u8>, R) {
        match self.into_rest() {
            (rest, Contents::Plain(file)) => (rest, file),
            (_, Contents::Lz4(decoder)) => decoder.into_inner().0.into_rest(),
            (_, Contents::Zstd(decoder)) => decoder.into_inner().0.into_rest(),
        }
    }
}

impl<R: Read> Read for Contents<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        match self {
            Contents::Plain(file) => file.read(out),
            Contents::Lz4(decoder) => decoder.read(out),
            Contents::Zstd(decoder) => decoder.read(out),
        }
    }
}

impl<R: Read> fmt::Debug for Contents<R> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            Contents::Plain(_) => "Plain",
            Contents::Lz4(_) => "Lz4",
            Contents::Zstd(_) => "Zstd",
        })
    }
}
