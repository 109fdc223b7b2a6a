//! Read access to a document or a part of it.

use std::borrow::Cow;
use std::ops::Range;

use super::container::Container;
use super::rope::Entries;
use super::text::{self, Window};
use super::{Json, Number, PACKED_MAX, Repr};

/// A borrowed JSON value. Equality is deep, and ignores the order of members.
#[derive(Debug, Clone, Copy)]
pub struct JsonRef<'a>(View<'a>);

#[derive(Debug, Clone, Copy)]
enum View<'a> {
    Packed(&'a [u8]),
    Split(&'a Container),
}

/// An element or a member, with its place in its container.
#[derive(Debug, Clone, Copy)]
pub(super) struct Child<'a> {
    pub(super) position: usize,
    /// Where the value starts in the container's text.
    pub(super) offset: usize,
    /// Quoted; empty in an array.
    pub(super) name: &'a [u8],
    pub(super) value: JsonRef<'a>,
}

/// The type of a JSON value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Type {
    Null,
    Boolean,
    Number,
    String,
    Array,
    Object,
}

impl Json {
    pub fn view(&self) -> JsonRef<'_> {
        match &self.0 {
            Repr::Packed(text) => JsonRef::packed(text),
            Repr::Split(container) => JsonRef::split(container),
        }
    }
}

impl From<JsonRef<'_>> for Json {
    fn from(value: JsonRef<'_>) -> Json {
        match value.0 {
            View::Packed(text) => Json::packed(text),
            View::Split(container) => container.clone().into(),
        }
    }
}

impl<'a> JsonRef<'a> {
    pub(super) fn packed(text: &'a [u8]) -> Self {
        JsonRef(View::Packed(text))
    }

    pub(super) fn split(container: &'a Container) -> Self {
        JsonRef(View::Split(container))
    }

    pub fn kind(self) -> Type {
        match self.0 {
            View::Split(container) if container.is_object => Type::Object,
            View::Split(_) | View::Packed([b'[', ..]) => Type::Array,
            View::Packed([b'{', ..]) => Type::Object,
            View::Packed([b'"', ..]) => Type::String,
            View::Packed([b't' | b'f', ..]) => Type::Boolean,
            View::Packed([b'n', ..]) => Type::Null,
            View::Packed(_) => Type::Number,
        }
    }

    pub fn is_container(self) -> bool {
        matches!(self.kind(), Type::Array | Type::Object)
    }

    pub fn is_empty_container(self) -> bool {
        matches!(self.0, View::Packed(b"[]" | b"{}"))
    }

    /// Returns the text of a scalar of the given type.
    fn scalar(self, kind: Type) -> Option<&'a [u8]> {
        match self.0 {
            View::Packed(text) if self.kind() == kind => Some(text),
            _ => None,
        }
    }

    pub fn boolean(self) -> Option<bool> {
        Some(self.scalar(Type::Boolean)? == b"true")
    }

    pub fn number(self) -> Option<Number> {
        Number::parse(self.scalar(Type::Number)?)
    }

    /// Returns the contents of a string, in UTF-8.
    pub fn string(self) -> Option<Cow<'a, [u8]>> {
        self.scalar(Type::String).map(text::unquote)
    }

    /// Returns the number of elements or members; 0 for a scalar.
    pub fn count(self) -> usize {
        match self.0 {
            View::Packed(_) => self.entries().count(),
            View::Split(container) => container.rope.len(),
        }
    }

    /// Iterates over members with their quoted names, or over elements with empty names.
    pub fn entries(self) -> impl Iterator<Item = (&'a [u8], JsonRef<'a>)> {
        self.children_from(0).map(|it| (it.name, it.value))
    }

    pub(super) fn children_from(self, position: usize) -> Entries<'a> {
        match self.0 {
            View::Packed(text) if self.is_container() => Entries::packed(text, position),
            View::Packed(_) => Entries::default(),
            View::Split(container) => container.rope.entries_from(position),
        }
    }

    /// Iterates over the elements or the members' values.
    pub fn values(self) -> impl Iterator<Item = JsonRef<'a>> {
        self.values_from(0)
    }

    /// Like [`JsonRef::values`], starting at `position`. Seeks in logarithmic time.
    pub fn values_from(self, position: usize) -> impl Iterator<Item = JsonRef<'a>> {
        self.children_from(position).map(|it| it.value)
    }

    /// Returns the member with a quoted name.
    pub(super) fn member(self, name: &[u8]) -> Option<Child<'a>> {
        match self.0 {
            View::Packed([b'{', ..]) => self.children_from(0).find(|it| it.name == name),
            View::Packed(_) => None,
            View::Split(container) => container.member(name),
        }
    }

    /// Returns the child whose value covers an offset in this container's text.
    pub(super) fn child_at(self, offset: usize) -> Child<'a> {
        let first = match self.0 {
            View::Packed(_) => 0,
            View::Split(container) => container.rope.entries_before_leaf(offset),
        };
        let found = self
            .children_from(first)
            .find(|it| offset < it.offset + it.value.text_len());
        found.expect("offset is inside a child")
    }

    /// Returns the number of values at all levels, including this one. Punctuation in short strings adds to it.
    pub(super) fn estimate_values(self) -> usize {
        1 + match self.0 {
            View::Packed(text) if text.len() < PACKED_MAX || self.is_container() => {
                text::count_separators(text)
            }
            View::Packed(_) => 0,
            View::Split(container) => container.rope.estimate_values(),
        }
    }

    /// Returns the nesting depth; 0 for a scalar.
    pub(super) fn depth(self) -> usize {
        let deepest = match self.0 {
            View::Packed(text) => text::brackets(text).map(|(_, depth)| depth).max(),
            View::Split(_) => self.values().map(|value| 1 + value.depth()).max(),
        };
        deepest.unwrap_or(0)
    }

    /// Returns heap usage in bytes, without walking the value.
    pub fn memory(self) -> usize {
        match self.0 {
            View::Packed(text) => text.len(),
            View::Split(container) => container.memory(),
        }
    }

    /// Returns the length of the compact text, without walking the value.
    pub fn text_len(self) -> usize {
        match self.0 {
            View::Packed(text) => text.len(),
            View::Split(container) => container.text_len(),
        }
    }

    /// Returns the compact text.
    pub fn text(self) -> Cow<'a, [u8]> {
        if let View::Packed(text) = self.0 {
            return text.into();
        }
        let mut text = Vec::new();
        self.write(0..self.text_len(), &mut text);
        text.into()
    }

    /// Appends a range of the compact text.
    pub fn write(self, range: Range<usize>, out: &mut Vec<u8>) {
        let (skip, take) = (range.start, range.len());
        out.reserve(take);
        self.write_window(&mut Window { skip, take, out });
    }

    pub(super) fn write_window(self, window: &mut Window<'_>) {
        match self.0 {
            View::Packed(text) => window.push(text),
            View::Split(container) => container.write(window),
        }
    }
}

impl PartialEq for JsonRef<'_> {
    fn eq(&self, other: &Self) -> bool {
        if self.kind() != other.kind() || self.text_len() != other.text_len() {
            return false;
        }
        if matches!((self.0, other.0), (View::Packed(left), View::Packed(right)) if left == right) {
            return true;
        }
        match self.kind() {
            Type::Array => self.values().eq(other.values()),
            // The texts are equally long, so `other` cannot have further members.
            Type::Object => self
                .entries()
                .all(|(name, value)| other.member(name).is_some_and(|found| found.value == value)),
            _ => false,
        }
    }
}

impl PartialEq for Json {
    fn eq(&self, other: &Self) -> bool {
        self.view() == other.view()
    }
}
