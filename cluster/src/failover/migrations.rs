//! The forms in which 0.10.0 sends the messages of `message.rs`. They must stay the same, byte for byte.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{
    Fence, Fenced, Gossip, LEASE_MAX_MS, LEASE_MS, Message, MoveHome, Ping, Pong, Position,
    Priority, Report, SeqNo, Standing, Status, StepDown, SwitchoverMessage,
};
use crate::encoding::encode_as;

/// The bit of a priority that marks an unfit node.
const UNFIT: u32 = 1 << 31;
const UNVERIFIED: u32 = u32::MAX;

impl Serialize for Priority {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        out.serialize_u32(match *self {
            Priority::Never => 0,
            Priority::Fit(priority) => priority.min(UNFIT - 1),
            Priority::Unfit(priority) => (priority | UNFIT).min(UNVERIFIED - 1),
            Priority::Unverified => UNVERIFIED,
        })
    }
}

impl<'de> Deserialize<'de> for Priority {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Priority, D::Error> {
        Ok(match u32::deserialize(input)? {
            0 => Priority::Never,
            priority @ 1..UNFIT => Priority::Fit(priority),
            priority @ UNFIT..UNVERIFIED => Priority::Unfit(priority - UNFIT),
            UNVERIFIED => Priority::Unverified,
        })
    }
}

#[derive(Serialize, Deserialize)]
struct WirePong<R> {
    ping_seq: SeqNo,
    is_lease_granted: bool,
    report: R,
    /// The length of the grant, unless it is [`LEASE_MS`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    lease_ms: Option<u64>,
}

impl Serialize for Pong {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        let wire = WirePong {
            ping_seq: self.ping_seq,
            is_lease_granted: self.granted_ms.is_some(),
            report: &self.report,
            lease_ms: self.granted_ms.filter(|&it| it != LEASE_MS),
        };
        wire.serialize(out)
    }
}

impl<'de> Deserialize<'de> for Pong {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Pong, D::Error> {
        let wire = WirePong::<Report>::deserialize(input)?;
        let length_ms = wire.lease_ms.unwrap_or(LEASE_MS).min(LEASE_MAX_MS);
        Ok(Pong {
            ping_seq: wire.ping_seq,
            granted_ms: wire.is_lease_granted.then_some(length_ms),
            report: wire.report,
        })
    }
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Message")]
enum WireMessage {
    Ping(Ping),
    Pong(Pong),
    Fence(Fence),
    Fenced(Fenced),
    #[serde(rename = "Spare")]
    Unfence(Fence),
    #[serde(rename = "HandOver")]
    Switchover(#[serde(with = "WireSwitchover")] SwitchoverMessage),
    Status(Status),
    StepDown(StepDown),
    WriteQuorum(usize),
    Retain(u64),
    GossipRequest(Option<SeqNo>),
    Gossip(Gossip),
    Standing(#[serde(with = "crate::named_fields")] Standing),
    MoveHome(#[serde(with = "crate::named_fields")] MoveHome),
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "SwitchoverMessage")]
#[rustfmt::skip]
enum WireSwitchover {
    #[serde(rename = "Asked")]
    Requested { attempt: SeqNo, epoch: u64, offer: Option<SeqNo> },
    Declined { attempt: SeqNo },
    Paused { attempt: SeqNo, position: Position },
    #[serde(rename = "CalledOff")]
    Cancelled { attempt: SeqNo },
    Offered { offer: SeqNo, epoch: u64 },
    #[serde(rename = "Recalled")]
    AbortRequested { attempt: SeqNo },
    Drain,
}

encode_as!(Message, WireMessage);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_priority_is_sent_as_a_number_of_the_same_order() {
        let cases = [
            (Priority::Never, 0),
            (Priority::Fit(100), 100),
            (Priority::Fit(0x7fff_ffff), 0x7fff_ffff),
            (Priority::Unfit(1), 0x8000_0001),
            (Priority::Unverified, u32::MAX),
        ];
        assert!(cases.is_sorted_by_key(|it| it.0));
        for (priority, number) in cases {
            let bytes = rmp_serde::to_vec(&number).unwrap();
            assert_eq!(rmp_serde::to_vec(&priority).unwrap(), bytes);
            assert_eq!(rmp_serde::from_slice::<Priority>(&bytes).unwrap(), priority);
        }
    }
}
