//! The compression of the link to a standby site. Everything from the reply to PSYNC on is one Zstandard frame.

use std::io::{self, Write};

use zstd::stream::raw::{self, DParameter, InBuffer, Operation, OutBuffer};
use zstd::stream::write::Encoder;

const LEVEL: i32 = 1;
/// Limits the memory that a peer can make the decompressor use.
const WINDOW_LOG_MAX: u32 = 23;

pub(super) struct Compressor(Encoder<'static, Vec<u8>>);

impl Compressor {
    pub(super) fn new() -> io::Result<Compressor> {
        Encoder::new(Vec::new(), LEVEL).map(Compressor)
    }

    /// Returns bytes from which the receiver can restore all of `chunks`.
    pub(super) fn compress(&mut self, chunks: &[Vec<u8>]) -> io::Result<Vec<u8>> {
        chunks
            .iter()
            .try_for_each(|chunk| self.0.write_all(chunk))?;
        self.0.flush()?;
        Ok(std::mem::take(self.0.get_mut()))
    }
}

pub(super) struct Decompressor {
    decoder: raw::Decoder<'static>,
    pub(super) input: Vec<u8>,
    /// Whether the last call filled its buffer, so that the decoder may hold more.
    has_output: bool,
}

impl Decompressor {
    pub(super) fn new(input: Vec<u8>) -> io::Result<Decompressor> {
        let mut decoder = raw::Decoder::new()?;
        decoder.set_parameter(DParameter::WindowLogMax(WINDOW_LOG_MAX))?;
        Ok(Decompressor {
            decoder,
            input,
            has_output: false,
        })
    }

    /// Appends to `out` within its capacity. Returns the number of bytes, which is 0 if more input is needed.
    pub(super) fn decompress(&mut self, out: &mut Vec<u8>) -> io::Result<usize> {
        let start = out.len();
        if self.has_output || !self.input.is_empty() {
            let mut input = InBuffer::around(&self.input);
            self.decoder
                .run(&mut input, &mut OutBuffer::around_pos(out, start))?;
            let used = input.pos();
            self.input.drain(..used);
            self.has_output = out.len() == out.capacity();
        }
        Ok(out.len() - start)
    }
}

#[cfg(test)]
mod tests {
    use almandine_storage::Rng;

    use super::*;

    #[test]
    fn every_chunk_arrives_whole_however_the_bytes_are_split() {
        for seed in 0..20 {
            let mut rng = Rng::new(seed);
            let mut compressor = Compressor::new().unwrap();
            let mut decompressor = Decompressor::new(Vec::new()).unwrap();
            for _ in 0..10 {
                let alphabet = 1 + rng.below(255);
                let chunk =
                    Vec::from_iter((0..=rng.below(20_000)).map(|_| rng.below(alphabet) as u8));
                let mut received = Vec::new();
                for piece in compressor
                    .compress(std::slice::from_ref(&chunk))
                    .unwrap()
                    .chunks(1 + rng.below(3000))
                {
                    decompressor.input.extend(piece);
                    loop {
                        received.reserve_exact(1 + rng.below(2000));
                        if decompressor.decompress(&mut received).unwrap() == 0 {
                            break;
                        }
                    }
                }
                assert!(received == chunk, "seed {seed}");
            }
        }
    }
}
