//! Short content hashes, used to detect whether an object is up to date.

use super::map;
use highway::{HighwayHash, HighwayHasher, Key};
use kube::api::DynamicObject;
use serde::Serialize;

/// Annotation with the hash of an object as rendered. It changes when a field is dropped from the rendered object.
pub const APPLIED_HASH: &str = "sarsen.dev/applied-hash";

/// Returns a 48-bit hash in hexadecimal. Hashes are stored in names and labels, so changing this function would restart
/// all pods.
pub fn of(value: &impl Serialize) -> String {
    // A `Value` sorts its keys, so the hash does not depend on the field order of another crate's structs.
    let value = serde_json::to_value(value).expect("BUG: cannot serialize an object");
    let hash = HighwayHasher::new(Key([0; 4])).hash64(value.to_string().as_bytes());
    format!("{hash:016x}")[..12].to_owned()
}

/// Returns the object with its hash in the [`APPLIED_HASH`] annotation.
pub fn stamped(object: &impl Serialize) -> DynamicObject {
    let hash = of(object);
    let value = serde_json::to_value(object).expect("BUG: cannot serialize an object");
    let mut object: DynamicObject = serde_json::from_value(value).expect("BUG: no object");
    object.metadata.annotations.get_or_insert_default().extend(map([(APPLIED_HASH, &hash)]));
    object
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_hash_depends_on_the_content_and_stays_the_same_for_ever() {
        assert_eq!(of(&json!({"b": 1, "a": [2]})), of(&json!({"a": [2], "b": 1})));
        assert_ne!(of(&json!({"a": [2, 3]})), of(&json!({"a": [3, 2]})));
        assert_eq!(of(&json!({"a": 1})), "6719845a50a2");
    }
}
