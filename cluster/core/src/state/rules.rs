//! Applies changes to the rule files of namespaces.

use super::*;
use crate::details::CLUSTER;
use crate::rules::{RULES_BYTES_MAX, RuleFile, RulesPatch};
use model::namespace::DEFAULT;
use prost::Message;

impl State {
    pub(super) fn patch_rules(&mut self, patch: &RulesPatch) -> Result<Outcome, Refusal> {
        let RulesPatch { namespace, file: name, owner, set, remove } = patch;
        self.require(Feature::Details)?;
        if namespace != DEFAULT && (namespace == CLUSTER || !self.details.namespaces.contains_key(namespace))
        {
            let text = format!("there is no namespace `{namespace}`; `sarsen ns apply` creates it");
            return Err(Refusal::new(Fault::NotFound, text));
        }
        let before = self.details.of(namespace).rules.get(name);
        let mut file =
            before.cloned().unwrap_or_else(|| RuleFile { owner: owner.clone(), ..RuleFile::default() });
        file.groups.retain(|group, _| !remove.contains(group));
        file.groups.extend(set.clone());
        let others =
            self.details.rules_bytes() - before.map_or(0, |before| name.len() + before.encoded_len());
        if !set.is_empty() && others + name.len() + file.encoded_len() > RULES_BYTES_MAX {
            let text = format!(
                "the rules of all namespaces have at most {RULES_BYTES_MAX} bytes when compressed; delete unused ones"
            );
            return Err(Refusal::new(Fault::Limit, text));
        }
        let files = &mut Arc::make_mut(&mut self.details)
            .namespaces
            .entry(namespace.clone())
            .or_default()
            .make_mut()
            .rules;
        match file.groups.is_empty() {
            true => files.remove(name),
            false => files.insert(name.clone(), file),
        };
        Ok(Outcome::Done)
    }
}

impl Details {
    /// Returns the size of the rule files of all namespaces.
    pub(crate) fn rules_bytes(&self) -> usize {
        self.namespaces.values().map(|details| details.rules_bytes()).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patches_change_single_groups_within_the_size_limit() {
        let profile = Profile {
            address: "a:1".into(),
            http_address: String::new(),
            zone: Domain::default(),
            capacity: 1,
            standby: false,
            starts: 1,
            boot: 1,
        };
        let cluster = Cluster { id: 1, shards: 1, origin: None };
        let mut state = State::create(cluster, 1, NodeId(1), (1, 1), profile, false).unwrap();
        let patch = |file: &str, group: &str, bytes: usize| RulesPatch {
            namespace: DEFAULT.into(),
            file: file.into(),
            set: [(group.to_owned(), vec![0; bytes].into())].into(),
            ..RulesPatch::default()
        };
        assert_eq!(state.patch_rules(&patch("f", "a", 1)).unwrap_err().fault, Fault::Invalid);
        state.change(&Command::RaiseFeatures { version: Feature::Details.version() }).unwrap();
        let elsewhere = RulesPatch { namespace: "other".into(), ..patch("f", "a", 1) };
        assert_eq!(state.patch_rules(&elsewhere).unwrap_err().fault, Fault::NotFound);
        for group in ["a", "b", "a"] {
            state.patch_rules(&patch("f", group, RULES_BYTES_MAX / 3)).unwrap();
        }
        assert_eq!(state.patch_rules(&patch("g", "a", RULES_BYTES_MAX / 3)).unwrap_err().fault, Fault::Limit);
        assert!(State::decode(&state.encode()).unwrap() == state);
        let remove = vec!["a".to_owned(), "b".to_owned()];
        state.patch_rules(&RulesPatch { set: BTreeMap::new(), remove, ..patch("f", "", 0) }).unwrap();
        assert!(state.details.of(DEFAULT).rules.is_empty());
    }
}
