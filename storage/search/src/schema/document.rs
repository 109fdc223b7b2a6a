//! Reads hashes and JSON documents alike.

use std::borrow::Cow;
use std::cell::Cell;
use std::rc::Rc;

use almandine_storage::primitives::work::Budget;
use almandine_storage::types::json::{self, Dialect, Evaluator, JsonRef, Path};
use almandine_storage::{Hash, Json, Kind, StrRef, ValueRef};

use super::Definition;
use crate::error::{Result, ensure};
use crate::value::Value;

/// The steps that a path may take on one document, beyond those that the document's size earns.
const PATH_STEPS: usize = 1 << 20;

/// A hash field or a JSON path.
#[derive(Debug, Clone)]
pub(crate) struct Selector {
    pub(crate) text: Vec<u8>,
    path: Option<Rc<Path>>,
}

/// How selected values become one [`Value`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Rendering {
    First,
    /// For JSON in dialect 3: an array of all.
    Array,
}

/// A selected value.
pub(super) enum Item<'a> {
    Bytes(Cow<'a, [u8]>),
    Json(JsonRef<'a>),
}

/// A value as of a point in time.
pub(crate) struct Document<'a> {
    content: Content<'a>,
    now_ms: i64,
    /// The earliest expiry among the hash fields that have been read.
    valid_until: Cell<i64>,
}

#[derive(Clone, Copy)]
enum Content<'a> {
    Hash(&'a Hash),
    Json(&'a Json),
}

impl Selector {
    pub(super) fn new(text: &[u8], on: Kind) -> Result<Selector> {
        let path = (on == Kind::Json)
            .then(|| Path::parse(text, Dialect::Client))
            .transpose()?;
        Ok(Selector {
            text: text.to_vec(),
            path: path.map(Rc::new),
        })
    }
}

fn bytes(text: StrRef<'_>) -> Cow<'_, [u8]> {
    match text {
        StrRef::Bytes(bytes) => bytes.into(),
        StrRef::Int(_) => text.to_vec().into(),
    }
}

impl<'a> Document<'a> {
    /// Returns `None` for other types, and for a hash whose fields have all expired.
    pub(crate) fn new(value: ValueRef<'a>, now_ms: i64) -> Option<Document<'a>> {
        let content = match value {
            ValueRef::Hash(hash) => Content::Hash(hash),
            ValueRef::Json(json) => Content::Json(json),
            _ => return None,
        };
        let document = Document {
            content,
            now_ms,
            valid_until: Cell::new(i64::MAX),
        };
        let exists = match content {
            Content::Hash(hash) if hash.min_expiry().is_none() => !hash.is_empty(),
            Content::Hash(hash) => hash
                .iter()
                .any(|(name, _)| document.is_live(hash, &bytes(name))),
            Content::Json(_) => true,
        };
        exists.then_some(document)
    }

    /// Returns the Unix time in milliseconds at which something that has been read expires.
    pub(crate) fn valid_until(&self) -> i64 {
        self.valid_until.get()
    }

    fn is_live(&self, hash: &Hash, field: &[u8]) -> bool {
        let expiry = hash
            .min_expiry()
            .and_then(|_| hash.expiry(field)?)
            .unwrap_or(i64::MAX);
        if expiry > self.now_ms {
            self.valid_until.update(|it| it.min(expiry));
        }
        expiry > self.now_ms
    }

    pub(super) fn select(&self, selector: &Selector) -> Result<Vec<Item<'a>>> {
        Ok(match (self.content, &selector.path) {
            (Content::Hash(hash), _) => {
                let value = hash
                    .get(&selector.text)
                    .filter(|_| self.is_live(hash, &selector.text));
                Vec::from_iter(value.map(|it| Item::Bytes(bytes(it))))
            }
            (Content::Json(json), Some(path)) => {
                let matches = Evaluator::new(Dialect::Client, Budget::new(PATH_STEPS))
                    .on(json)
                    .select(path)?;
                let size: usize = matches.iter().map(|it| it.value.text_len()).sum();
                ensure!(
                    size <= PATH_STEPS + 4 * json.view().text_len(),
                    "A path selects more than four times its document"
                );
                matches.iter().map(|it| Item::Json(it.value)).collect()
            }
            (Content::Json(_), None) => Vec::new(),
        })
    }

    pub(crate) fn value(&self, selector: &Selector, rendering: Rendering) -> Result<Value> {
        let items = self.select(selector)?;
        Ok(match (items.first(), rendering) {
            (None, _) => Value::Missing,
            (Some(Item::Json(_)), Rendering::Array) => json_array(&items),
            (Some(Item::Json(json)), _) => match (json.kind(), json.string()) {
                (_, Some(text)) => Value::Text(text.into_owned()),
                (json::Type::Null, _) => Value::Null,
                (json::Type::Boolean, _) => (json.boolean() == Some(true)).into(),
                (json::Type::Number, _) => json.number().map(json::Number::to_f64).into(),
                _ => Value::Text(json.text().into_owned()),
            },
            (Some(Item::Bytes(text)), _) => text[..].into(),
        })
    }

    /// Returns a list of all names and values, except those that set the score and the language.
    pub(crate) fn everything(&self, rendering: Rendering, definition: &Definition) -> Value {
        Value::List(match self.content {
            Content::Hash(hash) => {
                let live = hash.iter().filter(|(name, _)| {
                    self.is_live(hash, &bytes(*name)) && !definition.hides(&bytes(*name))
                });
                live.flat_map(|(name, value)| [name, value])
                    .map(|it| Value::Text(it.to_vec()))
                    .collect()
            }
            Content::Json(json) if rendering == Rendering::Array => {
                vec![b"$"[..].into(), json_array(&[Item::Json(json.view())])]
            }
            Content::Json(json) => vec![
                b"$"[..].into(),
                Value::Text(json.view().text().into_owned()),
            ],
        })
    }
}

impl Item<'_> {
    pub(super) fn text(&self) -> Cow<'_, [u8]> {
        match self {
            Item::Bytes(bytes) => Cow::Borrowed(bytes),
            Item::Json(json) => json.text(),
        }
    }
}

fn json_array(items: &[Item<'_>]) -> Value {
    let texts = Vec::from_iter(items.iter().map(Item::text));
    Value::Text([b"[", &texts.join(&b',')[..], b"]"].concat())
}
