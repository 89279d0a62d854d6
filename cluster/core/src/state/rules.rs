//! Applies changes to the rule files of namespaces.

use super::*;
use crate::rules::{RULES_BYTES_MAX, RuleFile, RulesPatch};
use prost::Message;

impl State {
    pub(super) fn patch_rules(&mut self, patch: &RulesPatch) -> Result<Outcome, Refusal> {
        let RulesPatch { namespace, file: name, owner, set, remove } = patch;
        if self.feature_version < DETAILS {
            return Err(Refusal::invalid(format!("rules need feature version {DETAILS}")));
        }
        if namespace != "default" && !self.details.namespaces.contains_key(namespace)
            || !self.namespaces.contains_key(namespace)
        {
            return Err(Refusal::new(Fault::NotFound, format!("there is no namespace {namespace:?}")));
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
        let files =
            &mut Arc::make_mut(&mut self.details).namespaces.entry(namespace.clone()).or_default().rules;
        match file.groups.is_empty() {
            true => files.remove(name),
            false => files.insert(name.clone(), file),
        };
        Ok(Outcome::Done)
    }
}

impl Details {
    /// Returns the size of the rule files of all namespaces.
    pub(super) fn rules_bytes(&self) -> usize {
        let files = self.namespaces.values().flat_map(|details| &details.rules);
        files.map(|(name, file)| name.len() + file.encoded_len()).sum()
    }
}
