//! The Redis modules whose commands and types are built in.

use crate::{Acl, Command, Group, Handlers};

/// A built-in equivalent of a Redis module. Clients detect features by its name and version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Module {
    /// RedisJSON.
    Json,
    /// RedisBloom: Bloom and cuckoo filters, count-min sketches, top-k lists and t-digests.
    Probabilistic,
    /// Vector sets.
    VectorSet,
    /// RediSearch.
    Search,
    /// RedisTimeSeries.
    TimeSeries,
}

impl Module {
    /// All modules, in the order of MODULE LIST.
    pub const ALL: [Module; 5] = [
        Module::Json,
        Module::Probabilistic,
        Module::VectorSet,
        Module::Search,
        Module::TimeSeries,
    ];

    pub(crate) fn of(group: Group, acl: Acl) -> Option<Module> {
        let probabilistic = Acl::BLOOM | Acl::CUCKOO | Acl::CMS | Acl::TOPK | Acl::TDIGEST;
        match group {
            Group::Module if acl.contains(Acl::JSON) => Some(Module::Json),
            Group::Module if acl.intersects(probabilistic) => Some(Module::Probabilistic),
            Group::Module if acl.contains(Acl::SEARCH) => Some(Module::Search),
            Group::Module if acl.contains(Acl::TIMESERIES) => Some(Module::TimeSeries),
            Group::Module => Some(Module::VectorSet),
            _ => None,
        }
    }

    /// Returns the name that the module has in Redis.
    pub fn name(self) -> &'static str {
        match self {
            Module::Json => "ReJSON",
            Module::Probabilistic => "bf",
            Module::VectorSet => "vectorset",
            Module::Search => "search",
            Module::TimeSeries => "timeseries",
        }
    }

    /// Returns the version whose commands are implemented, as `10000 * major + 100 * minor + patch`.
    pub fn version(self) -> u32 {
        match self {
            Module::Json | Module::Probabilistic => 80800,
            Module::VectorSet => 1,
            Module::Search => 80400,
            Module::TimeSeries => 81000,
        }
    }

    /// Looks up a module by name, ignoring case.
    pub fn by_name(name: &[u8]) -> Option<Module> {
        let mut all = Module::ALL.into_iter();
        all.find(|module| module.name().as_bytes().eq_ignore_ascii_case(name))
    }

    /// Whether the Redis server lacks the module unless it is loaded from a library.
    pub fn is_library_in_redis(self) -> bool {
        self != Module::VectorSet
    }
}

impl<H: Handlers> Command<H> {
    /// Returns the module that provides the command in Redis.
    pub fn module(&self) -> Option<Module> {
        Module::of(self.group, self.acl)
    }
}
