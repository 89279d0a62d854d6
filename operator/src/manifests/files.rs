//! The generated files in `operator/deploy`: the kustomize base and the Helm chart.

use super::{Component, Options, chart, namespace, objects, rbac, yaml};
use crate::api;
use std::path::PathBuf;

const NOTE: &str = "# Printed by `cargo xtask manifests`.\n";

/// Returns the relative path and contents of each generated file.
pub fn files(options: &Options) -> Vec<(PathBuf, String)> {
    let mut files: Vec<(String, String)> = vec![
        ("namespace.yaml".into(), yaml(&[namespace(&options.namespace)])),
        ("rbac.yaml".into(), part(options, Component::Rbac)),
        ("cluster-role.yaml".into(), yaml(&rbac::cluster_scoped(options))),
        ("deployment.yaml".into(), part(options, Component::Deployment)),
    ];
    let templates = chart::templates().into_iter();
    files.extend(templates.map(|(name, text)| (format!("helm/sarsen-operator/templates/{name}"), text)));
    for crd in api::crds() {
        let (name, text) = (&crd.spec.names.plural, yaml(&[super::value(&crd)]));
        files.push((format!("crds/{name}.yaml"), text.clone()));
        // Helm installs the files in `crds/` first, and does not treat them as templates.
        files.push((format!("helm/sarsen-operator/crds/{name}.yaml"), text));
    }
    files.into_iter().map(|(path, text)| (path.into(), format!("{NOTE}{text}"))).collect()
}

fn part(options: &Options, part: Component) -> String {
    yaml(&objects(options, Some(part), false))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::Value;
    use std::path::Path;

    fn folder() -> PathBuf {
        Path::new(env!("CARGO_MANIFEST_DIR")).join("deploy")
    }

    fn read(path: impl AsRef<Path>) -> String {
        let path = folder().join(path);
        std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
    }

    fn parse(text: &str) -> Value {
        serde_saphyr::from_str(text).unwrap_or_else(|error| panic!("{error}\n{text}"))
    }

    #[test]
    fn the_generated_files_are_current() {
        let files = files(&Options::new("sarsen", None));
        for (path, text) in &files {
            assert!(read(path) == *text, "{} is old: run `cargo xtask manifests`", path.display());
        }
        // No obsolete generated files remain.
        for folder in ["crds", "helm/sarsen-operator/crds", "helm/sarsen-operator/templates"] {
            let there = std::fs::read_dir(self::folder().join(folder)).unwrap();
            let there = there.filter(|file| read(file.as_ref().unwrap().path()).starts_with(NOTE)).count();
            assert_eq!(
                there,
                files.iter().filter(|(path, _)| path.parent() == Some(Path::new(folder))).count()
            );
        }
    }

    #[test]
    fn the_kustomize_base_names_every_file_beside_it() {
        let base = parse(&read("kustomization.yaml"));
        let mut named: Vec<&str> =
            base["resources"].as_array().unwrap().iter().filter_map(Value::as_str).collect();
        named.sort_unstable();
        let files = files(&Options::new("sarsen", None));
        let mut there: Vec<&str> = files
            .iter()
            .filter_map(|(path, _)| path.to_str())
            .filter(|path| !path.starts_with("helm/"))
            .collect();
        there.sort_unstable();
        assert_eq!(named, there);
    }

    #[test]
    fn the_sample_has_valid_settings() {
        let first = parse(read("sample.yaml").split("---\n").next().unwrap());
        let cluster: api::SarsenCluster = serde_json::from_value(first).unwrap();
        assert_eq!(crate::render::invalid_settings(&cluster.spec.config), [""; 0]);
        assert_eq!(cluster.metadata.namespace.as_deref(), Some("sarsen"));
    }
}
