//! Search in a cluster: index definitions as settings in the Raft log, and the messages between nodes.

use std::collections::BTreeMap;

use almandine_cluster::id::NodeId;
use almandine_cluster::slot::SlotSet;
use almandine_cluster::topology::{
    SettingKey, SettingKind, SettingValue, Settings, SettingsUpdate,
};
use almandine_search::{Catalog, Chunks, Entry};
use futures_channel::oneshot;
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;
use tracing::warn;

use super::label_query::LabelRequest;

/// An encoded request for a node, which may be this one. Dropping `answer` makes the sender try again.
#[derive(Debug)]
pub struct Inquiry {
    pub node: NodeId,
    pub request: Vec<u8>,
    pub answer: oneshot::Sender<Chunks>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct PeerRequest {
    /// The revision of the settings that the receiver must have applied.
    pub(crate) revision: u64,
    pub(crate) subject: Subject,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Subject {
    Revision,
    /// For the primary that owns exactly these slots.
    Part {
        slots: SlotSet,
        question: ByteBuf,
    },
    /// The arguments of FT.CURSOR, for the node that has the cursor.
    Cursor {
        words: Vec<ByteBuf>,
        is_resp3: bool,
    },
    /// Like `Part`, for a query of time series.
    Labels {
        slots: SlotSet,
        request: LabelRequest,
    },
}

#[derive(Debug, PartialEq, Eq)]
pub enum Answer {
    Done(Chunks),
    /// Why the node cannot answer at present.
    Retry(String),
    /// The error for the client.
    Failed(String),
}

impl PeerRequest {
    pub(crate) fn encode(&self) -> Vec<u8> {
        rmp_serde::to_vec(self).expect("plain data can be written to a vector")
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<PeerRequest> {
        rmp_serde::from_slice(bytes).ok()
    }
}

impl Answer {
    /// The last chunk is a letter for the variant, and its text.
    pub fn encode(self) -> Chunks {
        match self {
            Answer::Done(chunks) => chunks.into_iter().chain([b"D".to_vec()]).collect(),
            Answer::Retry(reason) => vec![format!("R{reason}").into()],
            Answer::Failed(error) => vec![format!("F{error}").into()],
        }
    }

    pub(crate) fn decode(mut chunks: Chunks) -> Answer {
        match chunks.pop().as_deref() {
            Some(b"D") => Answer::Done(chunks),
            Some([b'R', reason @ ..]) => Answer::Retry(String::from_utf8_lossy(reason).into()),
            Some([b'F', error @ ..]) => Answer::Failed(String::from_utf8_lossy(error).into()),
            _ => Answer::Retry("did not answer".to_owned()),
        }
    }
}

/// Returns the catalog that the settings define. It shares the unchanged entries of an earlier result.
pub(crate) fn catalog_of(settings: &Settings, earlier: Option<(&Settings, &Catalog)>) -> Catalog {
    let mut catalog = Catalog::default();
    // Indexes sort before aliases.
    for (key, value) in settings.iter() {
        let Some(encoded) = value.definition() else {
            continue;
        };
        let entry = match key.kind {
            SettingKind::Index => Entry::Index(&key.name),
            SettingKind::Dictionary => Entry::Dictionary(&key.name),
            SettingKind::Alias => {
                // An alias that was added while its index was dropped refers to nothing.
                let _ = catalog.set_alias(&key.name, encoded);
                continue;
            }
            _ => continue,
        };
        match earlier.filter(|(stored, _)| stored.get(key) == Some(value)) {
            Some((_, known)) => catalog.share(entry, known),
            None => catalog
                .load(encoded)
                .unwrap_or_else(|error| warn!(%error, "Cannot use a search index")),
        }
    }
    catalog
}

/// Returns the update that replaces `known`, the catalog of `stored`, with `catalog`.
pub(crate) fn update_for(catalog: &Catalog, known: &Catalog, stored: &Settings) -> SettingsUpdate {
    let changed = catalog.entries_changed_since(known);
    let old_aliases = stored
        .entries
        .keys()
        .filter(|key| key.kind == SettingKind::Alias);
    let mut entries: BTreeMap<SettingKey, _> = old_aliases.map(|key| (key.clone(), None)).collect();
    for (alias, index) in catalog.aliases() {
        entries.insert(
            SettingKind::Alias.key(alias),
            Some(SettingValue::Defined(index.clone())),
        );
    }
    for &entry in &changed {
        let key = match entry {
            Entry::Index(name) => SettingKind::Index.key(name),
            Entry::Dictionary(name) => SettingKind::Dictionary.key(name),
        };
        entries.insert(key, catalog.encode_entry(entry).map(SettingValue::Defined));
    }
    entries.retain(|key, value| stored.get(key) != value.as_ref());
    let expected = entries
        .keys()
        .map(|key| (key.clone(), stored.get(key).cloned()))
        .collect();
    let mut update = SettingsUpdate { expected, entries };
    if stored.check_size(&update).is_err() {
        update.extend_settings();
    }
    update
}

#[cfg(test)]
mod tests {
    use almandine_cluster::topology::Change;
    use almandine_search::Source;

    use super::*;

    #[test]
    fn the_log_entries_of_shapes_synonyms_and_dictionaries_are_stable() {
        let mut catalog = Catalog::default();
        let mut encoded = String::new();
        for line in [
            "FT.CREATE i SCHEMA z GEOSHAPE",
            "FT.SYNUPDATE i g x y",
            "FT.DICTADD d w",
        ] {
            let known = catalog.clone();
            catalog
                .apply(
                    &Vec::from_iter(line.split(' ').map(Vec::from)),
                    Source::Client,
                )
                .unwrap();
            let mut update = update_for(&catalog, &known, &Settings::default());
            update.extend_settings();
            let change = Change::Settings(update);
            encoded += &format!("{}\n", rmp_serde::to_vec(&change).unwrap().escape_ascii());
        }
        assert_eq!(
            encoded,
            include_str!("../../../../tests/data/golden/search-9/entry.txt")
        );
    }

    #[test]
    fn the_log_entries_of_languages_and_vamana_are_stable() {
        let mut encoded = String::new();
        for (line, is_marked) in [
            ("FT.CREATE i LANGUAGE russian SCHEMA t TEXT", false),
            ("FT.CREATE i LANGUAGE hindi SCHEMA t TEXT", true),
            (
                "FT.CREATE i SCHEMA v VECTOR SVS-VAMANA 6 TYPE INT8 DIM 1 DISTANCE_METRIC L2",
                true,
            ),
        ] {
            let (mut catalog, known) = (Catalog::default(), Catalog::default());
            let command = Vec::from_iter(line.split(' ').map(Vec::from));
            catalog.apply(&command, Source::Client).unwrap();
            let mut update = update_for(&catalog, &known, &Settings::default());
            if is_marked {
                let mark = SettingKind::Extension.key(b"languages");
                update
                    .entries
                    .insert(mark, Some(SettingValue::Defined(Vec::new())));
            }
            let change = Change::Settings(update);
            encoded += &format!("{}\n", rmp_serde::to_vec(&change).unwrap().escape_ascii());
        }
        assert_eq!(
            encoded,
            include_str!("../../../../tests/data/golden/search-16/entry.txt")
        );
    }

    #[test]
    fn the_log_entry_and_the_requests_of_cluster_version_7_are_stable() {
        let mut catalog = Catalog::default();
        for line in ["FT.CREATE i SCHEMA t TEXT", "FT.ALIASADD a i"] {
            catalog
                .apply(
                    &Vec::from_iter(line.split(' ').map(Vec::from)),
                    Source::Client,
                )
                .unwrap();
        }
        let change = Change::Settings(update_for(
            &catalog,
            &Catalog::default(),
            &Settings::default(),
        ));
        assert_eq!(change.version().0, 7);
        let subjects = [
            Subject::Revision,
            Subject::Part {
                slots: SlotSet::full(),
                question: ByteBuf::from("q"),
            },
            Subject::Cursor {
                words: vec![ByteBuf::from("w")],
                is_resp3: true,
            },
        ];
        let messages = subjects.map(|subject| {
            PeerRequest {
                revision: 1,
                subject,
            }
            .encode()
        });
        let lines: String = messages
            .iter()
            .chain(&[rmp_serde::to_vec(&change).unwrap()])
            .map(|it| format!("{}\n", it.escape_ascii()))
            .collect();
        assert_eq!(
            lines,
            include_str!("../../../../tests/data/golden/search-7/messages.txt")
        );
    }
}
