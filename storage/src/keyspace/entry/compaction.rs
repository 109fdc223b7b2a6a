//! Moves an entry and its value off sparse pages.

use super::{Entry, Repr};
use crate::primitives::compaction::{Compact, CompactInSteps, Compactor, Cursor};
use crate::types::collection::with_collections;

macro_rules! compaction {
    ($($name:ident $word:literal $write:ident;)*) => {
        impl Entry {
            fn collection_mut(&mut self) -> Option<&mut dyn CompactInSteps> {
                match self.repr() {
                    Repr::Int | Repr::Embstr | Repr::Raw | Repr::Big | Repr::Tagged | Repr::Cold | Repr::Compressed => None,
                    $(Repr::$name => Some(self.$write()?),)*
                }
            }
        }
    };
}
with_collections!(compaction);

impl CompactInSteps for Entry {
    fn compact_step(&mut self, at: &mut Cursor, compactor: &mut Compactor) -> bool {
        if let Some(string) = self.long_mut() {
            string.compact(compactor);
        } else if let Some(tagged) = self.tagged_mut() {
            tagged.bytes.compact(compactor);
        } else if self
            .collection_mut()
            .is_some_and(|value| !value.compact_step(at, compactor))
        {
            return false;
        }
        // SAFETY: the block is live.
        if unsafe { compactor.should_move_block(self.0.as_ptr(), self.size()) } {
            self.rebuild(self.expire_at());
        }
        true
    }
}
