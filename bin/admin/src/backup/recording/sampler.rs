//! Asks all primaries for their offsets and slots, and keeps a tap on each of them.

use std::collections::BTreeMap;
use std::sync::Arc;

use almandine_cluster::slot::{Slot, SlotSet};
use almandine_cluster::topology::Homes;
use anyhow::{Context, Result, anyhow, ensure};

use super::recorder::Shared;
use super::tap::Tap;
use super::timeline::{Point, Position, ShardPoint};
use crate::client::{Address, Connection};
use crate::deployment::Deployment;
use crate::time::Time;

#[derive(Default)]
struct Primary {
    /// `None` from a failure until the node is discovered again, so that a dead node delays only one sample.
    connection: Option<Connection>,
    tap: Option<Tap>,
    /// The slots of the last reply, as text and parsed.
    slots: (String, Arc<SlotSet>),
    homes: Arc<Homes>,
}

pub(super) struct Sampler {
    shared: Arc<Shared>,
    primaries: BTreeMap<Address, Primary>,
    last: Time,
}

impl Sampler {
    pub(super) fn new(shared: Arc<Shared>) -> Sampler {
        Sampler {
            shared,
            primaries: BTreeMap::new(),
            last: Time(0),
        }
    }

    /// Includes spares, so that they have a snapshot before they receive slots.
    pub(super) fn connect(&mut self, deployment: &Deployment) {
        self.primaries.retain(|address, it| {
            let is_member = deployment.nodes.iter().any(|node| node.address == *address);
            is_member && (it.connection.is_some() || it.tap.as_ref().is_some_and(Tap::is_open))
        });
        for node in deployment.possible_owners() {
            let primary = self.primaries.entry(node.address.clone()).or_default();
            if primary.connection.is_none() {
                primary.connection = self.shared.source.connector.connect(&node.address).ok();
            }
        }
    }

    /// Adds a point to the buffer. Fails unless each slot has one reachable owner.
    pub(super) fn sample(&mut self) -> Result<()> {
        let from = Time::now();
        for primary in self.primaries.values_mut() {
            primary
                .connection
                .take_if(|it| it.request(&["REPLCONF", "position", "*"]).is_err());
        }
        let (mut point, mut failure) = (
            Point {
                from,
                to: from,
                shards: Vec::new(),
            },
            None,
        );
        for primary in self.primaries.values_mut() {
            let Some(mut connection) = primary.connection.take() else {
                continue;
            };
            match primary.receive(&mut connection, &self.shared) {
                Ok(shard) => {
                    primary.connection = Some(connection);
                    if !shard.slots.is_empty() {
                        point.to = Time::now();
                        point.shards.push(shard);
                    }
                }
                Err(error) => failure = Some(error),
            }
        }
        if !point.is_complete() {
            return Err(failure.unwrap_or_else(|| {
                anyhow!("some slots have no reachable primary, or are being moved key by key")
            }));
        }
        ensure!(
            self.last < from && from <= point.to,
            "this host's clock has gone back"
        );
        ensure!(
            point.to.since(from) < super::PRECISION,
            "a primary is slow to reply"
        );
        self.last = from;
        let loss = self.shared.buffer().add_point(point);
        loss.inspect(|&it| super::warn_of_loss(it));
        Ok(())
    }
}

impl Primary {
    fn receive(&mut self, connection: &mut Connection, shared: &Arc<Shared>) -> Result<ShardPoint> {
        let reply = connection.result()?.text().unwrap_or_default();
        let (position, slots) = reply
            .split_once(' ')
            .context("unexpected reply to REPLCONF position")?;
        let position = Position::try_from(position.to_owned())?;
        if self.slots.0 != slots {
            let homes = slots.split(' ').find(|word| word.contains('='));
            self.homes = Arc::new(homes.unwrap_or_default().parse()?);
            self.slots = (
                slots.to_owned(),
                Arc::new(
                    slots
                        .split(' ')
                        .filter_map(Slot::parse_range)
                        .flatten()
                        .collect(),
                ),
            );
        }
        let tap = match self.tap.take().filter(|it| it.will_reach(&position)) {
            Some(tap) => tap,
            None => Tap::open(shared, connection.address(), &position)?,
        };
        Ok(ShardPoint {
            track: self.tap.insert(tap).track,
            offset: position.offset,
            slots: self.slots.1.clone(),
            homes: self.homes.clone(),
        })
    }
}
