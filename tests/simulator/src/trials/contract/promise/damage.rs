//! Damages bytes of an AOF that were fsynced.

use std::fmt;
use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use almandine_storage::Rng;
use almandine_storage::formats::aof::unpadded_length;
use almandine_storage::formats::disk::RealDisk;
use memchr::memmem;

use super::super::super::host::Host;
use super::super::super::schedule::choose;
use crate::os::{self, HostId};

const BLOCK: usize = 512;
/// A part of the names and values of the writer's keys.
const PAYLOAD: &[u8] = b"live:";

#[derive(Debug, Clone, Copy)]
enum Kind {
    /// The commands stay valid, so only a checksum can reveal it.
    FlippedPayload,
    FlippedBit,
    ZeroedBlock,
    /// The last block of the file.
    ZeroedEnd,
}

pub(super) struct Damage {
    host: HostId,
    kind: Kind,
    path: PathBuf,
    range: Range<usize>,
    /// The file as it was before.
    original: Vec<u8>,
}

impl Damage {
    /// Damages one of the files in the manifest of a stopped node.
    pub(super) fn inflict(host: &Host, is_only_copy: bool, rng: &mut Rng) -> io::Result<Damage> {
        let (path, original) = choose_file(host, rng)?;
        let payloads = Vec::from_iter(memmem::find_iter(&original, PAYLOAD));
        let at = rng.below(original.len());
        let mut kinds = vec![Kind::FlippedBit];
        kinds.extend((!payloads.is_empty()).then_some(Kind::FlippedPayload));
        // Zeros in the last writes look like a power cut during them. Only a second copy can tell the difference.
        if !is_only_copy {
            kinds.extend([Kind::ZeroedBlock, Kind::ZeroedEnd]);
        } else if at + 3 * BLOCK < original.len() {
            kinds.push(Kind::ZeroedBlock);
        }
        let zeros_at = |at: usize| {
            let start = at - at % BLOCK;
            (start, vec![0; BLOCK.min(original.len() - start)])
        };
        let kind = choose(rng, &kinds);
        let (start, bytes) = match kind {
            Kind::FlippedPayload => {
                let at = choose(rng, &payloads);
                (at, vec![original[at] ^ 1])
            }
            Kind::FlippedBit => (at, vec![original[at] ^ (1 << rng.below(8))]),
            Kind::ZeroedBlock => zeros_at(at),
            Kind::ZeroedEnd => zeros_at(original.len() - 1),
        };
        let damage = Damage {
            host: host.id,
            kind,
            path,
            range: start..start + bytes.len(),
            original,
        };
        damage.overwrite(&bytes)?;
        Ok(damage)
    }

    /// Restores the damaged bytes, and no others.
    pub(super) fn repair(&self) -> io::Result<()> {
        self.overwrite(&self.original[self.range.clone()])
    }

    fn overwrite(&self, bytes: &[u8]) -> io::Result<()> {
        let file = File::options().write(true).open(&self.path)?;
        file.write_all_at(bytes, self.range.start as u64)?;
        os::write_back(self.host, "");
        Ok(())
    }
}

impl fmt::Display for Damage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (kind, range, length) = (self.kind, &self.range, self.original.len());
        let name = self.path.file_name().unwrap_or_default().display();
        write!(f, "{kind:?} at {range:?} of {length} in {name}")
    }
}

/// Returns the path and the contents of a file, without its padding. Each byte of the AOF is equally likely to be in it.
fn choose_file(host: &Host, rng: &mut Rng) -> io::Result<(PathBuf, Vec<u8>)> {
    let directory = host.path("appendonlydir");
    let manifest = fs::read_to_string(directory.join("appendonly.aof.manifest"))?;
    let mut files = Vec::new();
    for line in manifest.lines().filter(|it| !it.contains(" type h")) {
        if let Some(name) = line
            .strip_prefix("file ")
            .and_then(|it| it.split(' ').next())
        {
            let path = directory.join(name);
            let mut bytes = fs::read(&path)?;
            if line.contains(" checksums ") {
                bytes.truncate(unpadded_length(&RealDisk, &path)? as usize);
            }
            files.push((path, bytes));
        }
    }
    let mut at = rng.below(files.iter().map(|it| it.1.len()).sum());
    for (path, bytes) in files {
        match at.checked_sub(bytes.len()) {
            Some(rest) => at = rest,
            None => return Ok((path, bytes)),
        }
    }
    unreachable!("the position is below the sum of the lengths")
}
