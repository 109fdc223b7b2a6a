//! Operands of ZUNION, ZINTER and ZDIFF. Members of a plain set have the score 1.

use std::borrow::Cow;

use almandine_catalog::CommandError;
use almandine_storage::{Db, Set, StrRef, ValueRef};

/// How a member's scores from several inputs are combined.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Aggregate {
    Sum,
    Min,
    Max,
    /// Sums the weights of the inputs that contain the member, ignoring its scores.
    Count,
}

/// An input key with its cardinality and weight.
#[derive(Debug, Clone, Copy)]
pub(super) struct Input<'a> {
    key: &'a [u8],
    pub(super) size: usize,
    pub(super) weight: f64,
}

impl Aggregate {
    /// Returns the weighted score, which may be NaN.
    pub(super) fn weighted(self, score: f64, weight: f64) -> f64 {
        match self {
            Aggregate::Count => weight,
            _ => score * weight,
        }
    }

    /// Returns the weighted score, treating infinity times zero as zero.
    pub(super) fn weighted_or_zero(self, score: f64, weight: f64) -> f64 {
        let product = self.weighted(score, weight);
        if product.is_nan() { 0.0 } else { product }
    }

    /// Combines two scores. Opposite infinities sum to zero; MIN and MAX keep `a` on a tie or NaN.
    pub(super) fn combine(self, a: f64, b: f64) -> f64 {
        match self {
            Aggregate::Sum | Aggregate::Count => {
                let sum = a + b;
                if sum.is_nan() { 0.0 } else { sum }
            }
            Aggregate::Min if b < a => b,
            Aggregate::Max if b > a => b,
            Aggregate::Min | Aggregate::Max => a,
        }
    }
}

impl<'a> Input<'a> {
    /// Looks up `key` as an input of weight 1. A missing key is empty.
    pub(super) fn find(db: &mut Db, key: &'a [u8]) -> Result<Self, CommandError> {
        let size = match db.get(key) {
            None => 0,
            Some(ValueRef::Zset(zset)) => zset.live().len(),
            Some(ValueRef::Set(set)) => Set::len(set),
            Some(_) => return Err(CommandError::WRONG_TYPE),
        };
        Ok(Input {
            key,
            size,
            weight: 1.0,
        })
    }

    /// Iterates over the members and their scores.
    pub(super) fn members<'d>(
        &self,
        db: &'d Db,
    ) -> impl Iterator<Item = (Cow<'d, [u8]>, f64)> + use<'d> {
        let members: Box<dyn Iterator<Item = (StrRef<'d>, f64)>> = match db.view(self.key) {
            Some(ValueRef::Zset(zset)) => Box::new(zset.live().iter()),
            Some(ValueRef::Set(set)) => Box::new(set.iter().map(|member| (member, 1.0))),
            _ => Box::new(std::iter::empty()),
        };
        members.map(|(member, score)| match member {
            StrRef::Bytes(bytes) => (bytes.into(), score),
            StrRef::Int(_) => (member.to_vec().into(), score),
        })
    }

    /// Returns a function that looks up the score of a member.
    pub(super) fn scores(&self, db: &Db) -> impl Fn(&[u8]) -> Option<f64> {
        let value = db.view(self.key);
        move |member| match value {
            Some(ValueRef::Zset(zset)) => zset.live().score(member),
            Some(ValueRef::Set(set)) => set.contains(member).then_some(1.0),
            _ => None,
        }
    }
}
