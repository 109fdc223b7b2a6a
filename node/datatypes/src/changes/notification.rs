//! The channels and messages of a keyspace notification.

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
