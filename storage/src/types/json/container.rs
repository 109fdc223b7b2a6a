//! An array or object in pieces. Large ones are stored in this form; a packed one takes it while it is changed.

use super::names::Names;
use super::rope::{Entry, Rope, leaves};
use super::text::Window;
use super::view::Child;
use super::{Json, JsonRef, PACKED_MAX, Repr};
use crate::primitives::compaction::{CompactInSteps, Compactor, Cursor};

#[derive(Debug, Clone)]
pub(super) struct Container {
    pub(super) is_object: bool,
    pub(super) rope: Rope,
    /// Present in every stored object.
    names: Option<Names>,
}

impl From<Container> for Json {
    fn from(mut container: Container) -> Json {
        if container.text_len() <= PACKED_MAX {
            return Json(Repr::Packed(JsonRef::split(&container).text().into()));
        }
        if container.is_object && container.names.is_none() {
            container.names = Some(Names::new(&container.rope));
        }
        Json(Repr::Split(Box::new(container)))
    }
}

impl Json {
    /// Changes an array or object, and stores the result in the form that suits its size.
    pub(super) fn change_container(self, change: impl FnOnce(&mut Container)) -> Json {
        let mut container = match self.0 {
            Repr::Packed(text) => Container::from_canonical(&text),
            Repr::Split(container) => *container,
        };
        change(&mut container);
        container.into()
    }
}

impl Container {
    /// Splits the array or object at the start of `text`.
    pub(super) fn from_canonical(text: &[u8]) -> Container {
        Container {
            is_object: text[0] == b'{',
            rope: Rope::new(leaves(text)),
            names: None,
        }
    }

    pub(super) fn text_len(&self) -> usize {
        self.rope.text_len().max(1) + 1
    }

    pub(super) fn memory(&self) -> usize {
        let names = self
            .names
            .as_ref()
            .map_or(0, |names| names.memory(self.rope.len()));
        size_of::<Container>() + self.rope.memory() + names
    }

    pub(super) fn write(&self, window: &mut Window<'_>) {
        window.push(if self.is_object { b"{" } else { b"[" });
        // Omit the comma of the first entry.
        window.skip += self.rope.len().min(1);
        self.rope.write(window);
        window.push(if self.is_object { b"}" } else { b"]" });
    }

    /// Looks up a quoted name in a stored object.
    pub(super) fn member(&self, name: &[u8]) -> Option<Child<'_>> {
        let mut candidates = self.names.as_ref()?.candidates(name);
        candidates.find_map(|position| self.rope.get(position).filter(|it| it.name == name))
    }

    pub(super) fn update(&mut self, position: usize, change: impl FnOnce(Json) -> Json) {
        self.rope.replace(position, |mut entry| {
            entry.value = change(entry.value);
            vec![entry]
        });
    }

    /// Appends a member whose quoted name the object lacks.
    pub(super) fn add_member(&mut self, name: &[u8], value: Json) {
        let position = self.rope.len();
        self.rope.insert(
            position,
            vec![Entry {
                name: name.into(),
                value,
            }],
        );
        if let Some(names) = &mut self.names {
            names.insert(name, position);
            names.resize(&self.rope);
        }
    }

    /// Removes an entry. As in RedisJSON, an object's last member fills the gap, so no other position changes.
    pub(super) fn remove(&mut self, position: usize) {
        let last = self.rope.len() - 1;
        let filler = (self.is_object && position < last).then(|| self.exchange(last, None));
        self.exchange(position, filler);
        if let Some(names) = &mut self.names {
            names.resize(&self.rope);
        }
    }

    /// Removes and returns an entry, and stores `new` at its position.
    fn exchange(&mut self, position: usize, new: Option<Entry>) -> Entry {
        let mut removed = None;
        self.rope.replace(position, |old| {
            if let Some(names) = &mut self.names {
                names.remove(&old.name, position);
                if let Some(new) = &new {
                    names.insert(&new.name, position);
                }
            }
            removed = Some(old);
            Vec::from_iter(new)
        });
        removed.expect("entry was visited")
    }
}

impl CompactInSteps for Container {
    fn compact_step(&mut self, at: &mut Cursor, compactor: &mut Compactor) -> bool {
        if at.stage > 0 {
            return self
                .names
                .as_mut()
                .is_none_or(|names| names.compact_step(at, compactor));
        }
        let is_done = self.rope.compact_step(at.inner(), compactor);
        at.advance_if(is_done)
    }
}
