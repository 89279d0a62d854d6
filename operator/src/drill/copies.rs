//! Checks that all replicas hold the same samples.

use serde_json::Value;
use std::collections::BTreeMap;

/// Returns the combined digest of all shards, or an error unless every shard has `factor` equal replicas. Each element
/// of `answers` holds one node's digests by shard.
pub fn agree(answers: &[Value], shards: usize, factor: usize) -> Result<String, String> {
    let mut copies: BTreeMap<&str, Vec<u128>> = BTreeMap::new();
    for (shard, digest) in answers.iter().filter_map(Value::as_object).flatten() {
        let digest = digest.as_str().and_then(|digest| u128::from_str_radix(digest, 16).ok());
        let digest = digest.ok_or("a node returned a digest in an unknown format")?;
        copies.entry(shard).or_default().push(digest);
    }
    let is_sound = |copies: &&Vec<u128>| {
        copies.len() == factor && copies.iter().all(|digest| Some(digest) == copies.first())
    };
    let sound = copies.values().filter(is_sound).count();
    if sound < shards || copies.len() != shards {
        return Err(format!(
            "{} of {shards} shards do not have {factor} equal copies",
            shards - sound.min(shards)
        ));
    }
    // A digest is a sum over samples, so the digests of the shards can be added.
    let sum = copies
        .values()
        .filter_map(|copies| copies.first())
        .fold(0u128, |sum, digest| sum.wrapping_add(*digest));
    Ok(format!("{sum:032x}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn copies_agree_when_each_shard_has_all_of_them_and_they_are_equal() {
        let (one, two) = (format!("{:032x}", 1), format!("{:032x}", u128::MAX));
        let node = json!({ "0": one, "1": two });
        let three = [node.clone(), node.clone(), node.clone()];
        assert_eq!(agree(&three, 2, 3), Ok("0".repeat(32)));
        for (answers, expected) in [
            (vec![node.clone(), node.clone()], "2 of 2 shards"),
            (vec![node.clone(), node.clone(), json!({ "0": one, "1": one })], "1 of 2 shards"),
            (vec![node.clone(), node.clone(), json!({ "0": one })], "1 of 2 shards"),
            (vec![], "2 of 2 shards"),
            (vec![json!({ "0": 7 })], "unknown format"),
        ] {
            let error = agree(&answers, 2, 3).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}
