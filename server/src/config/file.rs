//! Reads the configuration file.

use super::{Auto, Config, Error, FilePath, Setting, Sources, entries};
use common::yaml::{self, Value};
use disk::{RealVfs, Vfs};
use std::path::{Path, PathBuf};

/// An empty file in the data directory of a node whose ambiguous values are read as written.
const MARKER: &str = "yaml-as-written";

/// The preferred meaning of an unquoted value such as `no` or `01`. The other one applies if this one is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reading {
    Written,
    /// As a boolean or number, like version 0.1. An existing node must keep its zone, token and data directory.
    Inferred,
}

/// The settings whose value depends on the [`Reading`].
pub struct Ambiguity {
    reading: Reading,
    pub warnings: Vec<String>,
}

impl Ambiguity {
    /// Makes later starts of a new node choose the same reading.
    pub fn save(&self, data_dir: &Path) -> Result<(), disk::Error> {
        if self.reading == Reading::Inferred
            || self.warnings.is_empty()
            || RealVfs.exists(&data_dir.join(MARKER))?
        {
            return Ok(());
        }
        RealVfs.create_dir_all(data_dir)?;
        disk::replace_file(&RealVfs, data_dir, MARKER, &[])
    }
}

impl Config {
    pub fn load_with_ambiguity(sources: &Sources) -> Result<(Config, Ambiguity), Error> {
        let variable = sources.environment.iter().find(|(name, _)| name == "SARSEN_CONFIG");
        let path = sources.file.clone().or(variable.map(|(_, path)| PathBuf::from(path)));
        let file = path.map(|path| yaml::read(&path).map(|text| (path, text))).transpose()?;
        let mut written = Config::load_as(sources, file.as_ref(), Reading::Written)?;
        let inferred = Config::load_as(sources, file.as_ref(), Reading::Inferred)?;
        let is_kept = written != inferred && inferred.has_node() && !inferred.data_dir.join(MARKER).exists();
        let warn = |((key, new), (_, old)): ((String, String), (String, String))| {
            let is_token = key == "join_token" && written.join_token != inferred.join_token;
            let text = match (is_token, is_kept) {
                (true, _) => "looks like a number or boolean, which version 0.1 changed; put the contents of a member's file `join-token` in quotes".to_owned(),
                (false, true) => format!("stays {old:?}, as version 0.1 read it; write {old:?} or {new:?} with the quotes"),
                (false, false) => format!("is {new:?}, but nodes from version 0.1 read {old:?}; write the intended one with the quotes"),
            };
            (is_token || new != old).then(|| format!("`{key}` {text}"))
        };
        let warnings = written.values().zip(inferred.values()).filter_map(warn).collect();
        if is_kept {
            return Ok((inferred, Ambiguity { reading: Reading::Inferred, warnings }));
        }
        // The other nodes may have the same file, and the other reading.
        if written.join_token != inferred.join_token
            && !written.join.0.is_empty()
            && let Auto::Set(token) = inferred.join_token
        {
            written.join_token_previous.get_or_insert(token);
        }
        Ok((written, Ambiguity { reading: Reading::Written, warnings }))
    }

    /// Returns whether the data directory may already belong to a node.
    pub fn has_node(&self) -> bool {
        self.data_dir.exists() && !matches!(storage::identity::peek(&RealVfs, &self.data_dir), Ok(None))
    }

    pub(super) fn apply_yaml(&mut self, path: &Path, text: &str, reading: Reading) -> Result<(), Error> {
        let dir = path.parent().unwrap_or(path);
        let all = yaml::entries(&path.display().to_string(), text)?.into_iter();
        for yaml::Entry { key, line, value } in
            all.flat_map(|entry| entry.flatten(|key| key == "external_labels"))
        {
            let place = format!("{}:{line}", path.display());
            let Some(form) = entries().find(|entry| entry.key == key).map(|entry| entry.form) else {
                return Err(Error::UnknownKey { place, key });
            };
            let mut apply = |text: &str| match form {
                FilePath::FORM if text != "none" && !Path::new(text).exists() && dir.join(text).is_file() => {
                    self.apply(&place, &key, &dir.join(text).to_string_lossy(), false)
                }
                _ => self.apply(&place, &key, text, false),
            };
            let bad = |what: &str| Error::BadValue {
                place: place.clone(),
                key: key.clone(),
                what: what.to_owned(),
            };
            match (&value, reading) {
                (Value::Scalar { text: first, inferred: second }, Reading::Written)
                | (Value::Scalar { text: second, inferred: first }, Reading::Inferred) => {
                    apply(first).or_else(|error| apply(second).map_err(|_| error))
                }
                _ if form.ends_with(",…") => match value.items('=').map_err(bad)? {
                    items if items.is_empty() => apply("none"),
                    items if key == "external_labels" && matches!(value, Value::Map(_)) => {
                        apply(&Vec::from_iter(items.iter().map(|item| item.replace(',', ",,"))).join(","))
                    }
                    items if items.iter().any(|item| item.contains(',')) => {
                        Err(bad("takes no comma inside an item"))
                    }
                    items => apply(&items.join(",")),
                },
                _ => apply(value.text().map_err(bad)?),
            }?;
        }
        self.rule_files.look_beside(dir);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::variable;

    fn load(dir: &Path, text: &str) -> Option<Config> {
        let path = dir.join("sarsen.yaml");
        std::fs::write(&path, text).unwrap();
        Config::load(&Sources { file: Some(path), ..Sources::default() }).ok()
    }

    #[test]
    fn every_value_is_the_same_as_flag_variable_and_yaml() {
        let dir = tempfile::tempdir().unwrap();
        let mut compared = 0;
        for entry in entries() {
            let key = entry.key;
            let expects = Config::default().set(key, "").unwrap().err().unwrap_or_default();
            let words = [entry.doc, expects]
                .into_iter()
                .flat_map(|text| text.split([' ', '`']))
                .map(|word| word.trim_end_matches([',', ';', ':']));
            let is_plain =
                |word: &&str| word.starts_with(|c: char| c.is_ascii_alphanumeric() || "/.".contains(c));
            for value in words.filter(is_plain).chain([
                entry.default,
                "off",
                "no",
                "01",
                "1.10",
                "1e3",
                "0x1F",
                "1_000",
            ]) {
                let Ok(flag) =
                    Config::load(&Sources { flags: vec![(key, value.into())], ..Sources::default() })
                else {
                    continue;
                };
                let environment = vec![(variable(key), value.into())];
                assert_eq!(Config::load(&Sources { environment, ..Sources::default() }).unwrap(), flag);
                for text in [format!("{key}: {value}"), format!("{key}: {value:?}")] {
                    assert!(load(dir.path(), &text).as_ref() == Some(&flag), "{text}");
                }
                compared += 1;
            }
        }
        assert!(compared > 4 * entries().count(), "{compared}");
    }

    #[test]
    fn lists_maps_and_earlier_spellings_equal_their_plain_form() {
        let dir = tempfile::tempdir().unwrap();
        for (text, plain) in [
            ("join: ['a:1', 'b:2']", "join: a:1,b:2"),
            ("alertmanager_urls: []", ""),
            ("rule_files: [a, team: b]", "rule_files: a,team=b"),
            (
                "external_labels: {region: no, rack: &r 01, row: *r}",
                "external_labels: region=no,rack=01,row=01",
            ),
            ("external_labels: {a: 'b,c=d,', e: f}", "external_labels: a=b,,c=d,,,e=f"),
            ("standby: On\ncapacity: 1e3", "standby: yes\ncapacity: 1000"),
            ("capacity: !!int 5", "capacity: 5"),
        ] {
            assert_eq!(load(dir.path(), text).expect(text), load(dir.path(), plain).unwrap());
        }
        for text in ["zone: [a]", "external_labels: ['a=b,c=d']", "external_labels: {a: [b]}"] {
            assert_eq!(load(dir.path(), text), None, "{text}");
        }
    }

    #[test]
    fn missing_path_is_looked_up_beside_the_file() {
        let dir = tempfile::tempdir().unwrap();
        ["web.yml", "Cargo.toml"].iter().for_each(|name| std::fs::write(dir.path().join(name), "").unwrap());
        let config =
            load(dir.path(), "web_config_file: web.yml\nrule_files: [team=w*.yml, Cargo.toml, absent]")
                .unwrap();
        assert_eq!(config.web_config_file.0, Some(dir.path().join("web.yml")));
        assert_eq!(
            config.rule_files.print(),
            format!("team={}/w*.yml,Cargo.toml,absent", dir.path().display())
        );
    }
}
