// SPDX-License-Identifier: GPL-2.0-only
//! Compares the JSON of a release with today's. Objects may gain fields, and never lose one.

use std::mem::discriminant;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

pub(crate) fn parse(text: &str) -> Value {
    serde_json::from_str(text).unwrap_or_else(|error| panic!("{error}: {text}"))
}

/// Whether `new` has every field of `old`, with the same value.
pub(crate) fn has_values(old: &Value, new: &Value) -> bool {
    match (old, new) {
        (Value::Object(old), Value::Object(new)) => old
            .iter()
            .all(|(key, old)| new.get(key).is_some_and(|new| has_values(old, new))),
        (Value::Array(old), Value::Array(new)) => {
            old.len() == new.len() && old.iter().zip(new).all(|(old, new)| has_values(old, new))
        }
        _ => old == new,
    }
}

/// Whether `new` has every field of `old`, with the same type. A null in `old` has any type.
pub(crate) fn has_types(old: &Value, new: &Value) -> bool {
    match (old, new) {
        (Value::Object(old), Value::Object(new)) => old
            .iter()
            .all(|(key, old)| new.get(key).is_some_and(|new| has_types(old, new))),
        (Value::Array(old), Value::Array(new)) => old
            .iter()
            .all(|old| new.iter().any(|new| has_types(old, new))),
        _ => old.is_null() || discriminant(old) == discriminant(new),
    }
}

/// Deserializes `old`, and asserts that serializing the result loses nothing.
pub(crate) fn read_whole<T: Serialize + DeserializeOwned>(old: &Value) -> T {
    let value = T::deserialize(old).unwrap_or_else(|error| panic!("{error}: {old}"));
    let new = serde_json::to_value(&value).unwrap();
    assert!(has_values(old, &new), "{old}\nbecame\n{new}");
    value
}
