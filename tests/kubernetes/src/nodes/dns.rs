//! DNS names of pods and services, implemented as a hosts file that all containers share.

use super::affinity::selects;
use super::network::GATEWAY;
use super::world::{Snapshot, is_condition_true, is_over};
use k8s_openapi::api::core::v1::{Pod, Service};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kube::ResourceExt;
use std::collections::VecDeque;
use std::fmt::Write as _;
use std::io::{self, Seek, SeekFrom, Write};
use std::path::Path;
use std::time::{Duration, Instant};

/// The worst case of a caching resolver: every change shows only after the time to live.
#[derive(Default)]
pub struct Cache {
    /// The versions of the hosts file with the times at which they appeared, beginning with the one that is served.
    versions: VecDeque<(Instant, String)>,
}

impl Cache {
    /// Records the current hosts file, and returns the one to serve.
    pub fn answer(&mut self, now: Instant, ttl: Duration, current: String) -> String {
        if self.versions.back().is_none_or(|(_, last)| *last != current) {
            self.versions.push_back((now, current));
        }
        while self.versions.get(1).is_some_and(|(since, _)| now - *since >= ttl) {
            self.versions.pop_front();
        }
        self.versions[0].1.clone()
    }
}

/// Returns the contents of the hosts file for a snapshot of the cluster.
pub fn hosts(world: &Snapshot) -> String {
    let gateway = GATEWAY.to_string();
    let mut lines =
        vec![("127.0.0.1", "localhost".to_string()), (&gateway, "kubernetes.default.svc".to_string())];
    for service in &world.services {
        let (Some(spec), Some(namespace)) = (&service.spec, &service.metadata.namespace) else { continue };
        let name = format!("{}.{namespace}.svc", service.name_any());
        let selected = world.pods.iter().filter(|pod| is_selected_by(pod, service));
        for pod in selected {
            let Some(ip) = ip_of(pod) else { continue };
            if spec.publish_not_ready_addresses != Some(true) && !is_condition_true(pod, "Ready") {
                continue;
            }
            lines.push((ip, format!("{name} {name}.cluster.local")));
            // A pod gets its own DNS name only from the service named by its `subdomain`.
            let own =
                pod.spec.as_ref().and_then(|spec| Some((spec.hostname.as_ref()?, spec.subdomain.as_ref()?)));
            if let Some((host, subdomain)) = own
                && *subdomain == service.name_any()
            {
                lines.push((ip, format!("{host}.{name} {host}.{name}.cluster.local {host}")));
            }
        }
    }
    lines.sort();
    lines.iter().fold(String::new(), |mut text, (ip, names)| {
        let _ = writeln!(text, "{ip} {names}");
        text
    })
}

fn is_selected_by(pod: &Pod, service: &Service) -> bool {
    let selector = service.spec.as_ref().and_then(|spec| spec.selector.clone());
    let Some(labels) = selector.filter(|labels| !labels.is_empty()) else { return false };
    let selector = LabelSelector { match_labels: Some(labels), match_expressions: None };
    pod.metadata.namespace == service.metadata.namespace && !is_over(pod) && selects(&selector, pod.labels())
}

fn ip_of(pod: &Pod) -> Option<&str> {
    pod.status.as_ref()?.pod_ip.as_deref().filter(|ip| !ip.is_empty())
}

/// Overwrites the file in place. It is bind-mounted into every container, where a rename would not be visible.
pub fn write(path: &Path, text: &str) -> io::Result<()> {
    let mut file = std::fs::OpenOptions::new().create(true).truncate(false).write(true).open(path)?;
    // Truncate last, so that a concurrent reader sees leftover lines rather than an empty file.
    file.seek(SeekFrom::Start(0))?;
    file.write_all(text.as_bytes())?;
    file.set_len(text.len() as u64)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, from_value, json};
    use std::sync::Arc;

    fn pod(name: &str, ip: &str, ready: &str) -> Value {
        json!({"metadata": {"name": name, "namespace": "db", "labels": {"app": "db"}},
            "spec": {"containers": [], "hostname": name, "subdomain": "all"},
            "status": {"podIP": ip, "conditions": [{"type": "Ready", "status": ready}]}})
    }

    #[test]
    fn change_shows_after_the_time_to_live() {
        let start = Instant::now();
        let mut cache = Cache::default();
        let answers = [(0, "old"), (1, "new"), (30, "new"), (31, "new")].map(|(seconds, text)| {
            cache.answer(start + Duration::from_secs(seconds), Duration::from_secs(30), text.into())
        });
        assert_eq!(answers, ["old", "old", "old", "new"]);
    }

    #[test]
    fn a_headless_service_names_every_pod_and_another_only_those_that_are_ready() {
        let service = |name: &str, all: bool| {
            json!({"metadata": {"name": name, "namespace": "db"},
                "spec": {"selector": {"app": "db"}, "publishNotReadyAddresses": all}})
        };
        let world = Snapshot {
            services: [service("all", true), service("ready", false)]
                .map(|service| Arc::new(from_value(service).expect("a service")))
                .to_vec(),
            pods: [pod("one", "10.244.1.2", "True"), pod("two", "10.244.2.2", "False")]
                .map(|pod| Arc::new(from_value(pod).expect("a pod")))
                .to_vec(),
            ..Snapshot::default()
        };
        assert_eq!(
            hosts(&world),
            "10.244.0.1 kubernetes.default.svc\n\
             10.244.1.2 all.db.svc all.db.svc.cluster.local\n\
             10.244.1.2 one.all.db.svc one.all.db.svc.cluster.local one\n\
             10.244.1.2 ready.db.svc ready.db.svc.cluster.local\n\
             10.244.2.2 all.db.svc all.db.svc.cluster.local\n\
             10.244.2.2 two.all.db.svc two.all.db.svc.cluster.local two\n\
             127.0.0.1 localhost\n"
        );
    }
}
