//! Where a node runs. Nodes announce this on each bus link; it is not in the Raft log.

use serde::{Deserialize, Serialize};

/// A node's `region` and `availability-zone`. Either is empty if it is not set.
///
/// Two regions may use the same zone names, so two nodes share a zone only if their whole locations are equal.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct Location {
    pub region: String,
    pub zone: String,
}

impl Location {
    /// The location that nodes share while they have announced none.
    pub const UNSPECIFIED: &Location = &Location {
        region: String::new(),
        zone: String::new(),
    };

    /// Returns the location of a node without a region.
    pub fn in_zone(zone: impl Into<String>) -> Location {
        Location {
            region: String::new(),
            zone: zone.into(),
        }
    }

    pub fn is_specified(&self) -> bool {
        self != Location::UNSPECIFIED
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frame::Body;

    #[test]
    fn the_message_of_cluster_version_18_keeps_its_bytes() {
        let body = Body::Location(Location {
            region: "east".to_owned(),
            zone: "east-1".to_owned(),
        });
        let golden = include_bytes!("../../../tests/data/golden/location-18.msgpack");
        assert_eq!(rmp_serde::to_vec(&body).unwrap(), golden);
    }
}
