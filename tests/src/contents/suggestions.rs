//! Samples of suggestion dictionaries.

use almandine_storage::types::suggestions::{Suggestion, Update};
use almandine_storage::{Suggestions, Value};

use super::file::content_of;
use super::{Contents, KeyState};

const SCORES: [f32; 6] = [0.1, 0.0, -2.5, f32::INFINITY, f32::MAX, 1e-45];

/// Returns an empty dictionary, a small one, and a large one that is saved and migrated in parts.
pub fn suggestion_dictionaries() -> Contents {
    let mut contents = Contents::new();
    for (name, size) in [("empty", 0), ("small", 8), ("large", 5000)] {
        let mut dictionary = Suggestions::default();
        let entries = (0..size).filter_map(|number| {
            let text = format!("{} {number}", ["Été", "tea"][number % 2]);
            Suggestion::new(
                text.as_bytes(),
                SCORES[number % SCORES.len()],
                &b"\xff\0".repeat(number % 100),
            )
        });
        entries.for_each(|entry| dictionary.add(entry, Update::Replace));
        let state = KeyState {
            content: content_of(&Value::Suggestions(dictionary)),
            expire_at: None,
        };
        contents.insert((0, format!("suggestions:{name}").into()), state);
    }
    contents
}
