//! Changes to a document. All the changes of a command are checked against the limits before the first is applied.

use std::mem;
use std::ops::Range;
use std::rc::Rc;

use super::container::Container;
use super::rope::{Entry, Leaf};
use super::{
    DEPTH_MAX, Error, Json, JsonRef, Match, PACKED_MAX, PATH_MAX, Query, Repr, TEXT_MAX, Type, text,
};

/// Steps for one change, or for one value of a merge patch.
const EDIT_STEPS: usize = 256;
/// Text that has grown beyond this is split before the next change, which would move all that follows it.
const SPLICED_MAX: usize = 4 * PACKED_MAX;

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
pub struct Edits(Vec<Placed>);

/// An edit and the place of its value. Edits are applied from last to first, so the offset stays valid.
#[derive(Debug)]
struct Placed {
    offset: usize,
    parent_offset: u32,
    /// Valid if the edit discards the contents, because nothing inside has changed then.
    len: usize,
    depth: u8,
    edit: Edit,
}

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

    fn apply(self, value: Json) -> Json {
        match self {
            Edit::Delete => {
                unreachable!("the root is deleted with its key, and other values by their parent")
            }
            Edit::Set(new) => Rc::unwrap_or_clone(new),
            Edit::Clear => Json::packed(match value.view().kind() {
                Type::Array => b"[]",
                Type::Object => b"{}",
                _ => b"0",
            }),
            Edit::Merge(patch) => merge(value, patch.view()),
            Edit::Append(suffix) => {
                let (text, suffix) = (value.view().text(), suffix.view().text());
                Json(Repr::Packed(
                    [&text[..text.len() - 1], &suffix[1..]].concat().into(),
                ))
            }
            Edit::AddMember(name, new) => {
                value.change_container(|object| object.add_member(&name, Rc::unwrap_or_clone(new)))
            }
            Edit::Insert(position, values) => insert(value, position, values),
            Edit::Trim(range) => value.change_container(|array| array.rope.retain(range)),
        }
    }
}

fn insert(array: Json, position: usize, values: Rc<Vec<Json>>) -> Json {
    if let (Repr::Packed(text), [Json(Repr::Packed(new))], 1..) = (&array.0, &values[..], position)
        && text.len() + new.len() < PACKED_MAX
    {
        let (before, after) = text::split_entries(text, position);
        return Json(Repr::Packed([before, b",", new, after].concat().into()));
    }
    let values = Rc::unwrap_or_clone(values).into_iter();
    let entries = values.map(|value| Entry {
        name: Box::default(),
        value,
    });
    array.change_container(|array| array.rope.insert(position, entries.collect()))
}

/// Counts the values of a patch that are merged one by one.
fn merged_values(patch: JsonRef<'_>) -> usize {
    match patch.kind() {
        Type::Object => 1 + patch.values().map(merged_values).sum::<usize>(),
        _ => 1,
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
        let position = target.view().member(name).map(|it| it.position);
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
    /// Checks changes to the query's document. Either all are deletions or none is. Drops all but the first change of a
    /// value, and those inside a discarded value.
    pub fn new(
        query: &mut Query<'_, '_>,
        mut edits: Vec<(Match<'_>, Edit)>,
    ) -> Result<Edits, Error> {
        edits.sort_by_key(|(found, _)| found.offset);
        edits.dedup_by(|(next, _), (kept, edit)| match edit.discards_contents() {
            true => ((next.offset - kept.offset) as usize) < kept.value.text_len(),
            false => next.offset == kept.offset,
        });
        let mut text_len = query.document.view().text_len();
        for (index, (found, edit)) in edits.iter().enumerate() {
            let (operands, levels) = edit.operands();
            for operand in operands.iter().map(Json::view) {
                // The size of the request bounds the work for the first copy.
                if index > 0 {
                    let count = if let Edit::Merge(_) = edit {
                        merged_values(operand)
                    } else {
                        1
                    };
                    query.spend(EDIT_STEPS * count + 2 * operand.text_len())?;
                }
                let above = usize::from(found.depth) + levels;
                if above > 0 && above + operand.depth() > DEPTH_MAX {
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
        let placed = edits.into_iter().map(|(found, edit)| Placed {
            offset: found.offset as usize,
            parent_offset: found.parent_offset,
            len: found.value.text_len(),
            depth: found.depth,
            edit,
        });
        Ok(Edits(placed.collect()))
    }

    /// Iterates over the changes in the order of their application. Each comes with a path of names and indexes in
    /// [`Dialect::Journal`](super::Dialect), unless that is too long. It includes the name of a new member.
    pub fn with_paths<'a>(
        &'a self,
        document: &'a Json,
    ) -> impl Iterator<Item = (Option<Vec<u8>>, &'a Edit)> {
        self.0.iter().rev().map(|placed| {
            let (mut path, mut value, mut offset) = (b"$".to_vec(), document.view(), placed.offset);
            while offset > 0 {
                let child = value.child_at(offset);
                match child.name {
                    [] => path.extend(format!("[{}]", child.position).bytes()),
                    name => push_name(name, &mut path),
                }
                (value, offset) = (child.value, offset - child.offset);
            }
            if let Edit::AddMember(name, _) = &placed.edit {
                push_name(name, &mut path);
            }
            ((path.len() <= PATH_MAX).then_some(path), &placed.edit)
        })
    }

    /// Applies the changes to the document for which they were checked, and returns their number.
    pub fn apply(mut self, document: &mut Json) -> usize {
        let count = self.0.len();
        *document = self.apply_to(mem::take(document), 0, 0);
        count
    }

    /// Applies the changes inside the value that starts at `start`, and then its own, unless that deletes it.
    fn apply_to(&mut self, mut value: Json, start: usize, depth: u8) -> Json {
        if self.next_after(start).is_some()
            && let Repr::Packed(text) = value.0
        {
            let mut text = text.into_vec();
            self.splice(&mut text, start, depth);
            value = match text.len() {
                0..=PACKED_MAX => Json(Repr::Packed(text.into())),
                _ => Json::from_canonical(&text),
            };
        }
        if self.next_after(start).is_some() {
            value = value.change_container(|container| self.apply_inside(container, start, depth));
        }
        match self
            .0
            .pop_if(|it| it.offset == start && !matches!(it.edit, Edit::Delete))
        {
            Some(own) => own.edit.apply(value),
            None => value,
        }
    }

    /// Returns the offset of the next change relative to `start`, if it is positive.
    fn next_after(&self, start: usize) -> Option<usize> {
        self.0
            .last()?
            .offset
            .checked_sub(start)
            .filter(|it| *it > 0)
    }

    fn apply_inside(&mut self, container: &mut Container, start: usize, depth: u8) {
        while let Some(offset) = self.next_after(start) {
            let remaining = self.0.len();
            container.rope.change_leaf(offset, |leaf, at| match leaf {
                Leaf::Run { text, entries } => *entries -= self.splice(text, start + at, depth),
                Leaf::Long(value) => {
                    *value = self.apply_to(mem::take(value), start + at, depth + 1)
                }
            });
            if self.0.len() < remaining {
                continue;
            }
            // The change deletes a long entry, or a member, whose gap another fills.
            let child = JsonRef::split(container).child_at(offset);
            let (position, at) = (child.position, child.offset);
            match self.0.pop_if(|_| at == offset) {
                Some(_) => container.remove(position),
                None => container.update(position, |value| {
                    self.apply_to(value, start + at, depth + 1)
                }),
            }
        }
    }

    /// Applies changes directly to packed entries of a container at `depth`, up to one that deletes its member. Returns
    /// how many of those entries were deleted.
    fn splice(&mut self, text: &mut Vec<u8>, start: usize, depth: u8) -> u32 {
        let mut deleted = 0;
        while let Some(at) = self.next_after(start).filter(|_| text.len() <= SPLICED_MAX)
            && let Some(next) = self.0.pop_if(|it| {
                !matches!(it.edit, Edit::Delete) || text[at - 1] != b':' || it.depth > depth + 1
            })
        {
            let end = at + next.len;
            match next.edit {
                Edit::Delete if text[at - 1] == b':' => {
                    remove_member(text, next.parent_offset as usize - start, end)
                }
                Edit::Delete => {
                    deleted += u32::from(next.depth == depth + 1);
                    text.drain(match text[at - 1] {
                        b',' => at - 1..end,
                        _ => at..end + usize::from(text[end] == b','),
                    });
                }
                Edit::Set(new) => overwrite(text, at..end, &new),
                edit => {
                    let old = Json::from_canonical(&text[at..]);
                    overwrite(text, at..at + old.view().text_len(), &edit.apply(old));
                }
            }
        }
        deleted
    }
}

/// Removes the member that ends at `end` from the packed object at `object`. The last member fills the gap.
fn remove_member(text: &mut Vec<u8>, object: usize, end: usize) {
    let (mut last, mut start) = (object..object, 0);
    let len = text::packed_len(&text[object..]).expect("deletions keep an object packed");
    for (name, value) in text::PackedEntries(&text[object..][..len]) {
        last = last.end + 1..last.end + 2 + name.len() + value.len();
        if last.end == end {
            start = last.start;
        }
    }
    let filler = text[last.clone()].to_vec();
    text.drain((last.start - 1).max(object + 1)..last.end);
    if last.end > end {
        text.splice(start..end, filler);
    }
}

fn overwrite(text: &mut Vec<u8>, range: Range<usize>, value: &Json) {
    let new = value.view().text();
    match new.len() == range.len() {
        true => text[range].copy_from_slice(&new),
        false => *text = [&text[..range.start], &new, &text[range.end..]].concat(),
    }
}

fn push_name(quoted: &[u8], path: &mut Vec<u8>) {
    path.extend(b"[\"");
    for &byte in text::unquote(quoted).iter() {
        path.extend(matches!(byte, b'"' | b'\\').then_some(b'\\'));
        path.push(byte);
    }
    path.extend(b"\"]");
}
