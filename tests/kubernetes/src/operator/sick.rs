//! A node that runs but does not work is replaced like a lost one.

use super::losses::await_more_writes;
use super::*;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use tests::faulty_disk::FaultyDisk;
use tests::namespaces::inside;

#[test]
#[ignore = "needs root and kube-apiserver"]
fn node_whose_fsync_hangs_is_replaced_without_a_failed_write() {
    if !inside() {
        return;
    }
    let case = Case::on(Parameters::default());
    // Every pod loads the library from a ConfigMap, and looks for the markers of faults on its own volume.
    let library = std::fs::read(FaultyDisk::in_folder(case.dir.path()).library()).expect("the library");
    let data = json!({"disk.so": STANDARD.encode(library)});
    case.add(
        &json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "faults"}, "binaryData": data}),
    );
    let variables = [
        ("LD_PRELOAD", "/etc/sarsen-files/configmaps/faults/disk.so"),
        ("HUNG_SYNCS", "/var/lib/sarsen/hung"),
        ("FAILING_READS", "/never"),
        ("SLOW_READS", "/never"),
    ];
    let variables = variables.map(|(name, value)| json!({"name": name, "value": value}));
    let mut spec = small_spec();
    spec["podTemplate"] = json!({"configMaps": ["faults"], "env": variables});
    case.create(NAME, spec);
    case.await_ready();
    case.under_load(|loads| {
        await_more_writes(loads, 10);
        let marker = case.kubernetes.folder(NAMESPACE, "data-db-b-1").join("hung");
        std::fs::write(&marker, "").expect("a file");
        let began = Instant::now();
        case.await_status("the replacement", |_| case.events().contains(&"ReplacementCompleted".into()));
        case.report("hung fsync", began.elapsed());
        case.assert_three_copies_without("db-b-1");
        assert_eq!(
            loads.iter().map(|load| load.repeated.load(Ordering::Relaxed)).sum::<u64>(),
            0,
            "failed writes"
        );
        assert!(case.notes("ReplacementStarted").concat().contains("db-b-1 (NodeSick)"));
        // The kubelet would kill the process only after two minutes.
        case.kubernetes.kill(NAMESPACE, "db-b-1");
        case.await_replaced("db-b-1");
    });
    assert_eq!(Vec::from_iter(case.pods().into_keys()), ["db-a-1", "db-b-2", "db-c-1"]);
}
