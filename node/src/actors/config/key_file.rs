//! The private key of a member whose bus a password protects.
//!
//! The file `CLUSTER-CONFIG-FILE.key` has the 32 bytes of an X25519 key, followed by the IDs of the members that
//! need no credential yet. It exists only while a password protects the bus.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::{fmt, fs, io};

use almandine_catalog::params::Params;
use almandine_cluster::id::NodeId;
use almandine_cluster::topology::MemberKey;
use almandine_storage::formats::disk::replace_file;
use aws_lc_rs::agreement::{PrivateKey, UnparsedPublicKey, X25519, agree};

use crate::actors::state_files;

#[derive(Clone, PartialEq, Eq)]
pub(super) struct KeyFile {
    private: [u8; 32],
    pub(super) public: MemberKey,
    pub(super) earlier_members: BTreeSet<NodeId>,
}

pub(super) fn path(params: &Params) -> PathBuf {
    state_files::path(params, "key")
}

fn private_key(bytes: &[u8; 32]) -> PrivateKey {
    PrivateKey::from_private_key(&X25519, bytes).expect("any 32 bytes are an X25519 key")
}

impl KeyFile {
    fn new(private: [u8; 32], earlier_members: BTreeSet<NodeId>) -> KeyFile {
        let public = private_key(&private).compute_public_key();
        let public = public.expect("every X25519 key has a public key");
        let public = public.as_ref().try_into().expect("it has 32 bytes");
        KeyFile {
            private,
            public: MemberKey(public),
            earlier_members,
        }
    }

    pub(super) fn generate(earlier_members: BTreeSet<NodeId>) -> KeyFile {
        let mut private = [0; 32];
        getrandom::fill(&mut private).expect("the OS has supplied random bytes since startup");
        KeyFile::new(private, earlier_members)
    }

    /// Returns `None` if there is no file.
    pub(super) fn read(path: &Path) -> io::Result<Option<KeyFile>> {
        let bytes = match fs::read(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            bytes => bytes?,
        };
        let parts = bytes
            .split_first_chunk()
            .map(|(key, ids)| (key, ids.as_chunks()));
        let Some((private, (ids, []))) = parts else {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "the file is truncated",
            ));
        };
        let earlier_members = ids.iter().copied().map(NodeId::new).collect();
        Ok(Some(KeyFile::new(*private, earlier_members)))
    }

    pub(super) fn write(&self, path: &Path) -> io::Result<()> {
        let ids = Vec::from_iter(self.earlier_members.iter().flat_map(|it| it.bytes()));
        replace_file(path, &[&self.private, &ids])
    }

    /// Returns the secret that only this node and the owner of `peer` can compute, or `None` if that key is invalid.
    pub(super) fn shared_secret(&self, peer: MemberKey) -> Option<[u8; 32]> {
        let peer = UnparsedPublicKey::new(&X25519, peer.0);
        let derive = |point: &[u8]| Ok(blake3::derive_key("almandine member key 1", point));
        agree(&private_key(&self.private), peer, (), derive).ok()
    }
}

/// Keeps the private key out of logs.
impl fmt::Debug for KeyFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.public.fmt(f)
    }
}
