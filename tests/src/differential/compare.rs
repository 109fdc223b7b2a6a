//! Decides whether Almandine's reply (`ours`) and that of Redis or Valkey (`theirs`) to one request (a `Step`) are
//! equivalent.

use super::generate::Step;
use super::grammar::Check;
use crate::resp::Value;

/// The allowed difference between times under `Check::Times`.
const TOLERANCE_SECS: u64 = 60;

/// Whether `ours` and `theirs` are equal replies to `step`.
pub(super) fn same(step: &Step, ours: &Value, theirs: &Value) -> bool {
    if ours == theirs {
        return true;
    }
    match step.check {
        Check::Exact => false,
        Check::AnyOrder => sorted(ours, 1) == sorted(theirs, 1),
        Check::Pairs => sorted(ours, 2) == sorted(theirs, 2),
        Check::Times => near(step, ours, theirs),
        Check::Random | Check::Pop | Check::Scan | Check::CrossRestore => {
            shape(ours) == shape(theirs)
        }
        Check::Hello => hello_fields(ours).is_some() && hello_fields(ours) == hello_fields(theirs),
    }
}

/// Returns the deterministic parts of a random reply: its type, lengths and error text.
fn shape(value: &Value) -> (u8, Option<Vec<usize>>, Option<&[u8]>) {
    let lengths = |elements: &[Value]| {
        let inner = elements.iter().map(|element| match element {
            Value::Array(inner) => inner.len(),
            _ => 0,
        });
        Some(inner.collect())
    };
    match value {
        Value::Array(elements) => (1, lengths(elements), None),
        Value::Set(elements) => (2, lengths(elements), None),
        Value::Map(pairs) => (3, Some(vec![pairs.len()]), None),
        Value::Bulk(_) => (4, None, None),
        Value::Error(text) => (5, None, Some(text)),
        other => (6, None, other.bytes()),
    }
}

/// Sorts an aggregate in groups of `width` elements. Other values are returned unchanged.
fn sorted(value: &Value, width: usize) -> Value {
    let sort = |elements: &[Value]| {
        let mut groups: Vec<Vec<Value>> = elements.chunks(width).map(<[_]>::to_vec).collect();
        groups.sort_unstable();
        groups.concat()
    };
    match value {
        Value::Array(elements) => Value::Array(sort(elements)),
        Value::Set(elements) => Value::Set(sort(elements)),
        Value::Map(pairs) => {
            let mut pairs = pairs.clone();
            pairs.sort_unstable();
            Value::Map(pairs)
        }
        other => other.clone(),
    }
}

/// The index of the idle time in an entry of an XPENDING reply.
const IDLE_INDEX: usize = 2;

/// Compares times with a tolerance. The unit is milliseconds if the command starts with P, HP or X, and seconds
/// otherwise. In arrays only idle times may differ, except for hash commands, whose elements are all times.
fn near(step: &Step, ours: &Value, theirs: &Value) -> bool {
    let name = step.name();
    if let (Value::Array(ours), Value::Array(theirs)) = (ours, theirs) {
        if name.starts_with('H') {
            let mut pairs = ours.iter().zip(theirs);
            return ours.len() == theirs.len()
                && pairs.all(|(ours, theirs)| ours == theirs || near(step, ours, theirs));
        }
        let mut pairs = ours.iter().zip(theirs).enumerate();
        return ours.len() == theirs.len()
            && pairs.all(|(at, (ours, theirs))| match ours {
                Value::Array(_) => near(step, ours, theirs),
                Value::Integer(a) if at == IDLE_INDEX => {
                    matches!(theirs, Value::Integer(b) if a.abs_diff(*b) <= TOLERANCE_SECS * 1000)
                }
                _ => ours == theirs,
            });
    }
    let unit = match name.trim_start_matches('H').starts_with(['P', 'X']) {
        true => 1000,
        false => 1,
    };
    match (ours, theirs) {
        (Value::Integer(a), Value::Integer(b)) => {
            *a > 0 && *b > 0 && a.abs_diff(*b) <= TOLERANCE_SECS * unit
        }
        _ => false,
    }
}

/// Returns the field names and protocol version of a HELLO reply, which do not depend on the server.
fn hello_fields(value: &Value) -> Option<(Vec<Value>, Option<Value>)> {
    let pairs: Vec<(Value, Value)> = match value {
        Value::Map(pairs) => pairs.clone(),
        Value::Array(elements) => {
            let (pairs, _) = elements.as_chunks::<2>();
            pairs.iter().cloned().map(Into::into).collect()
        }
        _ => return None,
    };
    let proto = pairs.iter().find(|(key, _)| *key == Value::bulk("proto"));
    let proto = proto.map(|(_, value)| value.clone());
    Some((pairs.into_iter().map(|(key, _)| key).collect(), proto))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn step(name: &str, check: Check) -> Step {
        Step {
            client: 0,
            request: vec![name.into()],
            check,
            is_unpipelined: false,
        }
    }

    fn array(texts: &[&str]) -> Value {
        Value::Array(texts.iter().map(Value::bulk).collect())
    }

    #[test]
    fn order_matters_unless_check_ignores_it() {
        let (ab, ba) = (array(&["a", "b"]), array(&["b", "a"]));
        assert!(!same(&step("LRANGE", Check::Exact), &ab, &ba));
        assert!(same(&step("SMEMBERS", Check::AnyOrder), &ab, &ba));
        assert!(!same(
            &step("SMEMBERS", Check::AnyOrder),
            &ab,
            &array(&["a"])
        ));
        let pairs = step("HGETALL", Check::Pairs);
        assert!(same(
            &pairs,
            &array(&["a", "1", "b", "2"]),
            &array(&["b", "2", "a", "1"])
        ));
        assert!(!same(
            &pairs,
            &array(&["a", "1", "b", "2"]),
            &array(&["a", "2", "b", "1"])
        ));
    }

    #[test]
    fn positive_ttls_may_differ_by_a_minute() {
        let ttl = step("TTL", Check::Times);
        assert!(same(&ttl, &Value::Integer(1000), &Value::Integer(1060)));
        assert!(!same(&ttl, &Value::Integer(1000), &Value::Integer(1061)));
        assert!(same(
            &step("PTTL", Check::Times),
            &Value::Integer(1),
            &Value::Integer(60_001)
        ));
        assert!(!same(&ttl, &Value::Integer(-1), &Value::Integer(1)));
    }

    #[test]
    fn random_replies_must_match_in_length_and_errors() {
        let draw = step("SRANDMEMBER", Check::Random);
        assert!(same(&draw, &array(&["a", "b"]), &array(&["c", "c"])));
        assert!(!same(&draw, &array(&["a", "b"]), &array(&["a"])));
        assert!(!same(
            &draw,
            &Value::Error(b"ERR a".to_vec()),
            &Value::Error(b"ERR b".to_vec())
        ));
        assert!(!same(&draw, &Value::bulk("a"), &Value::NilBulk));
    }
}
