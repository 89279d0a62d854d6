//! The operator as users install it: a Deployment with its own service account, in a namespace that admits only
//! restricted pods.
//!
//! The scenario follows the manual's pages on Kubernetes, from installing to uninstalling.

use super::*;
use crate::kubectl::kubectl;
use crate::nodes::Disk;
use crate::{OPERATOR_RELEASE_IMAGE, RELEASE_IMAGE};
use tests::manual::{Page, Terminal};
use tests::namespaces::inside;

#[test]
#[ignore = "needs root and kube-apiserver"]
fn an_installed_operator_is_upgraded_and_hands_over_to_another() {
    if !inside() {
        return;
    }
    let dir = tempfile::tempdir().expect("a temporary folder can be made");
    tests::namespaces::run(&format!("chmod 755 {}", dir.path().display()));
    let images = [
        (RELEASE_IMAGE, binary()),
        (OPERATOR_RELEASE_IMAGE, operator_binary()),
        ("sarsen-operator:next", operator_binary()),
    ];
    let images = images.map(|(image, program)| (image.to_owned(), program)).into();
    let zones = ["zone-a", "zone-b", "zone-c"].map(|zone| (zone.to_owned(), 3)).to_vec();
    let kubernetes = Kubernetes::start(dir.path(), Parameters { images, zones, ..Parameters::default() });
    let (mut terminal, mut page) = (Terminal::new(), Page::open("docs/start/kubernetes.md"));
    let kubeconfig = terminal.path("kubeconfig");
    kubernetes.control.kubeconfig(&kubeconfig);
    let done = |line: &str| {
        let (succeeded, text) = kubectl(&kubeconfig, line, "");
        assert!(succeeded, "kubectl {line}: {text}");
        text
    };
    let operator = concat!(env!("CARGO_MANIFEST_DIR"), "/../../operator");
    std::os::unix::fs::symlink(operator, terminal.path("operator")).expect("a link can be made");
    // Stands in for `kubectl port-forward`.
    let service = Service::start(&kubernetes, "sarsen", ("sarsen.dev/cluster", "metrics"), 7420);
    terminal.route("127.0.0.1:7420", &service.address());
    let printed = terminal.run(page.through("sarsen query"));
    assert!(printed.contains(" 21.5 "), "{printed}");
    terminal.run(Page::open("docs/operate/upgrade.md").rest());
    let hurry = json!({"spec": {"failurePolicy": {"nodeGoneGrace": "1s"}}});
    done(&format!("-n sarsen patch sarsen metrics --type=merge -p {hurry}"));

    // The new operator pod is ready before the old pod stops, and takes over when the lease is released.
    let leader = || done("-n sarsen get lease sarsen-operator -o jsonpath={.spec.holderIdentity}");
    let first = leader();
    done("-n sarsen set image deployment/sarsen-operator operator=sarsen-operator:next");
    done("-n sarsen scale deployment/sarsen-operator --replicas=2");
    done("-n sarsen rollout status deployment/sarsen-operator --timeout=120s");
    let another = |than: &str| {
        until("another one to lead", HEALED, || match leader() {
            now if now.is_empty() || now == than => Err(now),
            now => Ok(now),
        })
    };
    let second = another(&first);

    // A frozen leader cannot release its lease, so the lease must expire.
    kubernetes.freeze("sarsen", &second, true);
    another(&second);

    // The next operator leader replaces a lost machine. Simulate the loss instead of running `docker stop`.
    terminal.run(page.through("machine="));
    kubernetes.lose(terminal.check("echo $machine", "").trim(), Disk::Gone);
    terminal.run(page.rest());
    terminal.run(Page::open("docs/operate/operator-losses.md").rest());
    done("-n sarsen wait --for=condition=Ready sarsencluster/metrics --timeout=240s");
    terminal.run(Page::open("docs/operate/operator.md").rest());
}
