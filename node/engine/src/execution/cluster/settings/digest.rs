//! Hashes the users, libraries and parameters in effect on this node. Each part is hashed only after it has changed.
//!
//! Nodes compare the hashes to detect differing settings.

use std::sync::Arc;

use almandine_acl::RuleFormat;
use almandine_catalog::params::{Params, Support, TABLE, sha256_hex};
use almandine_cluster::topology::SettingsDigest;

use super::AppliedSettings;
use crate::execution::Core;

/// Each hash with the version that it was computed from.
#[derive(Default)]
pub(super) struct Digests {
    users: Option<(u64, u64)>,
    libraries: Option<(u64, u64)>,
    parameters: Option<(Arc<Params>, u64)>,
}

fn cached<V: PartialEq>(
    cache: &mut Option<(V, u64)>,
    version: V,
    compute: impl FnOnce() -> u64,
) -> u64 {
    cache.take_if(|(known, _)| *known != version);
    cache.get_or_insert_with(|| (version, compute())).1
}

/// Returns a hash that is the same in every process and release.
fn hash(items: impl Iterator<Item = impl AsRef<[u8]>>) -> u64 {
    let hashes: String = items.map(|item| sha256_hex(item.as_ref())).collect();
    u64::from_str_radix(&sha256_hex(hashes.as_bytes())[..16], 16)
        .expect("16 hex digits fit in 64 bits")
}

/// Hashes the implemented parameters that can be cluster-wide. Skips default values, so that a release with more
/// parameters computes the same hash.
fn hash_parameters(params: &Params) -> u64 {
    let compared = TABLE.iter().filter(|param| {
        param.reason_not_cluster_wide().is_none()
            && param.support == Support::Works
            && !param.is_default(params)
    });
    hash(compared.flat_map(|param| [param.name.into(), param.source(params)]))
}

impl AppliedSettings {
    pub(super) fn settings_digest(&mut self, core: &mut Core) -> SettingsDigest {
        let (accounts, functions, params) =
            (&core.node.accounts, &core.scripting.functions, &core.params);
        let serves_keys = core
            .cluster
            .cluster_view()
            .is_some_and(|view| view.serves_keys());
        let Digests {
            users,
            libraries,
            parameters,
        } = &mut self.digests;
        SettingsDigest {
            users: cached(users, accounts.version(), || {
                hash(accounts.acl().lines(RuleFormat::File))
            }),
            libraries: serves_keys
                .then(|| cached(libraries, functions.version(), || hash(functions.codes()))),
            // A witness votes but holds no data, so its parameters are not compared.
            parameters: (!params.witness)
                .then(|| cached(parameters, params.clone(), || hash_parameters(params))),
            has_unapplied: !self.failures.is_empty(),
        }
    }
}
