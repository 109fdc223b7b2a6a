//! Access by name to the fields of a reply.

use almandine_protocol::Value;

/// The `name:value` lines of INFO, CLUSTER INFO or CLUSTER LAYOUT SHOW.
#[derive(Debug, Clone, Default)]
pub(crate) struct Fields(Vec<(String, String)>);

impl Fields {
    pub(crate) fn parse(text: &str) -> Fields {
        let pairs = almandine_protocol::info_fields(text);
        Fields(
            pairs
                .map(|(name, value)| (name.to_owned(), value.to_owned()))
                .collect(),
        )
    }

    /// Parses a value of the form `a=1,b=2`.
    pub(crate) fn parse_list(text: &str) -> Fields {
        let pairs = text.split(',').filter_map(|pair| pair.split_once('='));
        Fields(
            pairs
                .map(|(name, value)| (name.to_owned(), value.to_owned()))
                .collect(),
        )
    }

    /// Converts an array of alternating names and values, as CONFIG GET returns.
    pub(crate) fn from_pairs(reply: Value) -> Fields {
        let elements = reply.elements().unwrap_or_default();
        Fields(
            elements
                .as_chunks()
                .0
                .iter()
                .filter_map(|[name, value]| name.text().zip(value.text()))
                .collect(),
        )
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_str()))
    }

    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.all(name).next()
    }

    /// Returns the values of a field that can be repeated.
    pub(crate) fn all(&self, name: &str) -> impl Iterator<Item = &str> {
        self.iter()
            .filter(move |(found, _)| *found == name)
            .map(|(_, value)| value)
    }

    pub(crate) fn number(&self, name: &str) -> Option<u64> {
        self.get(name)?.parse().ok()
    }

    /// Returns the number and the parsed value of each field such as `db0` or `slave1`.
    pub(crate) fn numbered(&self, prefix: &str) -> impl Iterator<Item = (u32, Fields)> {
        self.iter().filter_map(move |(name, value)| {
            Some((
                name.strip_prefix(prefix)?.parse().ok()?,
                Fields::parse_list(value),
            ))
        })
    }
}

/// Looks up `name` in an array of alternating names and values.
pub(crate) fn field<'a>(reply: &'a Value, name: &str) -> Option<&'a Value> {
    let Value::Array(elements) = reply else {
        return None;
    };
    let (pairs, _) = elements.as_chunks();
    pairs
        .iter()
        .find(|[key, _]| key.bytes() == Some(name.as_bytes()))
        .map(|[_, value]| value)
}
