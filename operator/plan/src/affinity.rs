//! The node affinity of a PersistentVolume, which tells a local volume from a network volume.

use super::observed::Machine;
use std::collections::{BTreeMap, BTreeSet};

/// The key that stands for a machine's name instead of a label.
const NAME: &str = "metadata.name";

/// The accepted values of each key. A machine must match all keys.
pub type Term = BTreeMap<String, BTreeSet<String>>;

type Machines = BTreeMap<String, Machine>;

/// The alternative terms of an affinity, without the keys of zones and regions. No terms mean no restriction.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Affinity(pub Vec<Term>);

fn matches((name, machine): (&String, &Machine), (key, values): (&String, &BTreeSet<String>)) -> bool {
    if key == NAME { values.contains(name) } else { machine.has(key, values) }
}

/// Returns the values of a key that names single machines. A value that several machines share denotes a rack or a
/// pool, whatever the key is called.
fn hosts<'a>(term: &'a Term, machines: &Machines) -> Option<&'a BTreeSet<String>> {
    let counts = term.iter().map(|key| (machines.iter().filter(|it| matches(*it, key)).count(), key.1));
    counts.filter(|(count, values)| *count <= values.len()).min().map(|(_, values)| values)
}

impl Affinity {
    /// Returns whether a pod on the machine can use the volume.
    pub fn allows(&self, machine: (&String, &Machine)) -> bool {
        self.0.is_empty() || self.0.iter().any(|term| term.iter().all(|key| matches(machine, key)))
    }

    /// Returns whether the volume is tied to specific machines, which may no longer exist.
    pub fn is_local(&self, machines: &Machines) -> bool {
        !self.0.is_empty() && self.0.iter().all(|term| hosts(term, machines).is_some())
    }

    /// Returns the machines that hold the volume. A network volume has none.
    pub fn holders<'a>(&self, machines: &'a Machines) -> impl Iterator<Item = (&'a String, &'a Machine)> {
        let is_local = self.is_local(machines);
        machines.iter().filter(move |machine| is_local && self.allows(*machine))
    }

    /// Returns the names that the affinity has for the machines of a local volume.
    pub fn describe(&self, machines: &Machines) -> String {
        let names = self.0.iter().filter_map(|term| hosts(term, machines)).flatten();
        Vec::from_iter(names.map(String::as_str)).join(", ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_key_can_tie_a_volume_to_one_machine() {
        let machine = |name: &str| {
            let labels =
                [("a/rack", "default"), ("b/node", name)].map(|(key, value)| (key.into(), value.into()));
            (name.to_owned(), Machine { labels: labels.into(), ..Machine::default() })
        };
        let machines = Machines::from(["m1", "m2"].map(machine));
        let affinity = |keys: &[(&str, &str)]| {
            Affinity(vec![
                keys.iter().map(|(key, value)| ((*key).into(), [(*value).into()].into())).collect(),
            ])
        };
        let holders = |keys| Vec::from_iter(affinity(keys).holders(&machines).map(|(name, _)| name.as_str()));
        assert_eq!(holders(&[("a/rack", "default"), ("b/node", "m2")]), ["m2"]);
        assert_eq!(holders(&[(NAME, "m1")]), ["m1"]);
        for network in [affinity(&[("a/rack", "default")]), affinity(&[]), Affinity::default()] {
            assert!(!network.is_local(&machines) && machines.iter().all(|it| network.allows(it)));
        }
        let lost = affinity(&[("a/rack", "default"), ("b/node", "m3")]);
        assert!(lost.is_local(&machines) && lost.holders(&machines).next().is_none());
        assert_eq!(lost.describe(&machines), "m3");
    }
}
