//! An array or object in pieces. Large ones are stored in this form; a packed one takes it while it is changed.

use std::ops::Range;

use super::names::Names;
use super::rope::{Entry, Node, Rope};
use super::text::{self, Window};
use super::{Json, JsonRef, PACKED_MAX, Repr};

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
        let is_end = |at: usize| matches!(text[at], b']' | b'}');
        // The first entry follows a bracket, but needs a comma like the rest.
        let leaf =
            |count, run: Range<usize>| Node::run(count, [b",", &text[run][1..]].concat().into());
        let (mut leaves, mut run, mut count) = (Vec::new(), 0..0, 0);
        while !is_end(run.end) && !is_end(run.end + 1) {
            let (name, value) = text::split_name(&text[run.end + 1..]);
            let value_start = text.len() - value.len();
            let end = text::packed_len(value).map_or(usize::MAX, |len| value_start + len);
            if count > 0 && end - run.start > PACKED_MAX {
                leaves.push(leaf(count, run.clone()));
                (run.start, count) = (run.end, 0);
            }
            if end - run.start <= PACKED_MAX {
                (run.end, count) = (end, count + 1);
            } else {
                let (name, value) = (name.into(), Json::from_canonical(value));
                let end = value_start + value.view().text_len();
                leaves.push(Entry { name, value }.into());
                run = end..end;
            }
        }
        if count > 0 {
            leaves.push(leaf(count, run));
        }
        Container {
            is_object: text[0] == b'{',
            rope: Rope::new(leaves),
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
    pub(super) fn member(&self, name: &[u8]) -> Option<(usize, JsonRef<'_>)> {
        self.names.as_ref()?.candidates(name).find_map(|position| {
            let (found, value) = self.rope.get(position)?;
            (found == name).then_some((position, value))
        })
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
