//! Changes to a document. All the changes of a command are checked against the limits before the first is applied.

use std::mem;
use std::ops::Range;
use std::rc::Rc;

use super::rope::Entry;
use super::{Budget, DEPTH_MAX, Error, Json, JsonRef, Location, Match, Repr, TEXT_MAX, Type};

/// A change to one value, which must have the type that the change implies. Operands are shared between the matches of
/// a path until the limits have been checked.
#[derive(Debug, Clone)]
pub enum Edit {
    Set(Rc<Json>),
    /// Removes the value from its parent. Not valid for the root.
    Delete,
    /// Empties a container, or sets a number to zero.
    Clear,
    /// Applies a merge patch (RFC 7396).
    Merge(Rc<Json>),
    /// Appends a string to a string.
    Append(Rc<Json>),
    /// Adds a member whose quoted name the object lacks.
    AddMember(Box<[u8]>, Rc<Json>),
    /// Inserts elements at a position of an array.
    Insert(usize, Rc<Vec<Json>>),
    /// Removes an array's elements outside a range.
    Trim(Range<usize>),
}

/// Changes that are known to keep a document within its limits, in document order.
#[derive(Debug)]
pub struct Edits(Vec<(Location, Edit)>);

impl Edit {
    /// Whether changes inside the value would be lost.
    fn discards_contents(&self) -> bool {
        matches!(self, Edit::Set(_) | Edit::Delete | Edit::Clear)
    }

    /// Returns the values that are copied into the document, and how many levels below the edited value they go.
    fn operands(&self) -> (&[Json], usize) {
        match self {
            Edit::Set(value) | Edit::Merge(value) | Edit::Append(value) => {
                (std::slice::from_ref(value), 0)
            }
            Edit::AddMember(_, value) => (std::slice::from_ref(value), 1),
            Edit::Insert(_, values) => (values, 1),
            Edit::Delete | Edit::Clear | Edit::Trim(_) => (&[], 0),
        }
    }

    /// Applies the change to the value at `location` within `value`.
    fn apply(self, value: Json, location: &[usize]) -> Json {
        match (self, location) {
            (Edit::Delete, &[position]) => value.change_container(|parent| parent.remove(position)),
            (edit, [position, rest @ ..]) => value.change_container(|parent| {
                parent.update(*position, |child| edit.apply(child, rest));
            }),
            (Edit::Delete, []) => unreachable!("the root is deleted with its key"),
            (Edit::Set(new), []) => Rc::unwrap_or_clone(new),
            (Edit::Clear, []) => Json::packed(match value.view().kind() {
                Type::Array => b"[]",
                Type::Object => b"{}",
                _ => b"0",
            }),
            (Edit::Merge(patch), []) => merge(value, patch.view()),
            (Edit::Append(suffix), []) => {
                let (text, suffix) = (value.view().text(), suffix.view().text());
                Json(Repr::Packed(
                    [&text[..text.len() - 1], &suffix[1..]].concat().into(),
                ))
            }
            (Edit::AddMember(name, new), []) => {
                value.change_container(|object| object.add_member(&name, Rc::unwrap_or_clone(new)))
            }
            (Edit::Insert(position, values), []) => {
                let values = Rc::unwrap_or_clone(values).into_iter();
                let entries = values.map(|value| Entry {
                    name: Box::default(),
                    value,
                });
                value.change_container(|array| array.rope.insert(position, entries.collect()))
            }
            (Edit::Trim(range), []) => value.change_container(|array| array.rope.retain(range)),
        }
    }
}

fn merge(mut target: Json, patch: JsonRef<'_>) -> Json {
    if patch.kind() != Type::Object {
        return patch.into();
    }
    if target.view().kind() != Type::Object {
        target = Json::packed(b"{}");
    }
    for (name, patch) in patch.entries() {
        let position = target.view().member(name).map(|(position, _)| position);
        target = target.change_container(|object| match (position, patch.kind()) {
            (None, Type::Null) => {}
            (Some(position), Type::Null) => object.remove(position),
            (None, _) => object.add_member(name, merge(Json::default(), patch)),
            (Some(position), _) => object.update(position, |value| merge(value, patch)),
        });
    }
    target
}

impl Edits {
    /// Checks changes to `document`. Drops all but the first change of a value, and those inside a discarded value.
    pub fn new(
        document: &Json,
        mut edits: Vec<(Match<'_>, Edit)>,
        budget: &mut Budget,
    ) -> Result<Edits, Error> {
        edits.sort_by(|(left, _), (right, _)| left.location.cmp(&right.location));
        edits.dedup_by(|(next, _), (kept, edit)| match edit.discards_contents() {
            true => next.location.starts_with(&kept.location),
            false => next.location == kept.location,
        });
        let mut text_len = document.view().text_len();
        for (index, (found, edit)) in edits.iter().enumerate() {
            let (operands, levels) = edit.operands();
            for operand in operands.iter().map(Json::view) {
                // The size of the request bounds the work for the first copy.
                if index > 0 {
                    budget.spend(operand.text_len())?;
                }
                if found.location.len() + levels + operand.depth() > DEPTH_MAX {
                    return Err(Error::TooDeep);
                }
                // A new entry also needs a comma.
                text_len += operand.text_len() + levels;
            }
            match edit {
                Edit::Set(_) => text_len -= found.value.text_len(),
                Edit::AddMember(name, _) => text_len += name.len() + 1,
                _ => {}
            }
        }
        if text_len > TEXT_MAX {
            return Err(Error::TooLarge);
        }
        Ok(Edits(
            edits
                .into_iter()
                .map(|(found, edit)| (found.location, edit))
                .collect(),
        ))
    }

    /// Applies the changes to the document for which they were checked, and returns their number.
    pub fn apply(self, document: &mut Json) -> usize {
        let count = self.0.len();
        // A change moves only values that are inside or after the changed one.
        for (location, edit) in self.0.into_iter().rev() {
            *document = edit.apply(mem::take(document), &location);
        }
        count
    }
}
