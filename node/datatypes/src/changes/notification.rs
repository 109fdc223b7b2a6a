//! The channels and messages of a keyspace notification.

use std::collections::HashMap;

use almandine_catalog::events::Class;

/// A pending keyspace notification.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Notification {
    pub db: usize,
    /// Name of the event, `set`, `lpush`, ...
    pub event: &'static str,
    pub key: Vec<u8>,
    /// The affected hash fields, if subkey notifications are enabled.
    pub subkeys: Vec<Vec<u8>>,
}

impl Notification {
    /// Publishes to the keyspace and keyevent channels enabled in `classes`.
    pub fn publish(&self, classes: Class, deliver: &mut dyn FnMut(&[u8], &[u8])) {
        if classes.contains(Class::KEYSPACE) {
            let channel = [format!("__keyspace@{}__:", self.db).as_bytes(), &self.key].concat();
            deliver(&channel, self.event.as_bytes());
        }
        if classes.contains(Class::KEYEVENT) {
            deliver(
                format!("__keyevent@{}__:{}", self.db, self.event).as_bytes(),
                &self.key,
            );
        }
        if !self.subkeys.is_empty() && classes.intersects(Class::SUBKEYS) {
            self.publish_subkeys(classes, deliver);
        }
    }

    /// Publishes subkey notifications. Names are length-prefixed because they may contain any byte.
    fn publish_subkeys(&self, classes: Class, deliver: &mut dyn FnMut(&[u8], &[u8])) {
        let length_prefixed =
            |name: &[u8]| [name.len().to_string().as_bytes(), b":", name].concat();
        let (db, event, key) = (self.db, self.event, self.key.as_slice());
        let subkeys: Vec<Vec<u8>> = self
            .subkeys
            .iter()
            .map(|subkey| length_prefixed(subkey))
            .collect();
        let subkeys = subkeys.join(&b',');
        if classes.contains(Class::SUBKEYS_BY_KEY) {
            let channel = [format!("__subkeyspace@{db}__:").as_bytes(), key].concat();
            deliver(&channel, &[event.as_bytes(), b"|", &subkeys].concat());
        }
        if classes.contains(Class::SUBKEYS_BY_EVENT) {
            let channel = format!("__subkeyevent@{db}__:{event}");
            deliver(
                channel.as_bytes(),
                &[&length_prefixed(key)[..], b"|", &subkeys].concat(),
            );
        }
        if classes.contains(Class::EVENT_BY_SUBKEY) {
            let channel = [format!("__subkeyspaceitem@{db}__:").as_bytes(), key, b"\n"].concat();
            for subkey in &self.subkeys {
                deliver(&[&channel, &subkey[..]].concat(), event.as_bytes());
            }
        }
        if classes.contains(Class::SUBKEYS_BY_BOTH) {
            let channel = format!("__subkeyspaceevent@{db}__:{event}|");
            deliver(&[channel.as_bytes(), key].concat(), &subkeys);
        }
    }
}

/// Adds a `new` event for each `created` key to the `events` of one command, ahead of the other events for that key.
pub(super) fn with_new_events(
    events: Vec<Notification>,
    db: usize,
    created: Vec<Vec<u8>>,
) -> impl Iterator<Item = Notification> {
    let mut positions: HashMap<&[u8], usize> = HashMap::new();
    for (at, it) in events.iter().enumerate().filter(|(_, it)| it.db == db) {
        // It also precedes the `rename_from` or `move_from` event of the source key.
        let has_source = matches!(it.event, "rename_to" | "move_to");
        positions
            .entry(&it.key)
            .or_insert(at.saturating_sub(usize::from(has_source)));
    }
    let mut all = Vec::from_iter(created.into_iter().map(|key| {
        let at = positions
            .get(key.as_slice())
            .copied()
            .unwrap_or(events.len());
        (
            at,
            Notification {
                db,
                event: "new",
                key,
                subkeys: Vec::new(),
            },
        )
    }));
    all.extend(events.into_iter().enumerate());
    // The sort is stable, so a `new` event stays ahead of the event whose position it has.
    all.sort_by_key(|(at, _)| *at);
    all.into_iter().map(|(_, notification)| notification)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_event_precedes_the_other_events_of_its_key() {
        let events = [
            (1, "set", "a"),
            (0, "set", "a"),
            (0, "expire", "a"),
            (0, "rename_from", "a"),
            (0, "rename_to", "b"),
        ];
        let events = events.map(|(db, event, key)| Notification {
            db,
            event,
            key: key.into(),
            subkeys: Vec::new(),
        });
        let created = ["silent", "b", "a"].map(Vec::from);
        let all = with_new_events(events.into(), 0, created.into());
        let all = Vec::from_iter(all.map(|it| format!("{} {}", it.event, it.key.escape_ascii())));
        assert_eq!(
            all.join(", "),
            "set a, new a, set a, expire a, new b, rename_from a, rename_to b, new silent"
        );
    }
}
