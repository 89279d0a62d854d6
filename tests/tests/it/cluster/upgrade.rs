//! Tests a mixed cluster of the previous release and this build.

use super::*;
use std::fs;
use std::path::PathBuf;
use tests::process::binary;
use tests::random::Random;

const TOKEN: &str = "a-token-for-this-test";

/// Returns the binary of the previous release. `cargo xtask test` builds it unless `SARSEN_OLD_BIN` is set.
pub fn previous_release() -> PathBuf {
    let path = PathBuf::from(std::env::var_os("SARSEN_OLD_BIN").expect("SARSEN_OLD_BIN is set"));
    let [old, new] = [&path, &binary()].map(|path| fs::read(path).expect("a program can be read"));
    assert!(old != new, "SARSEN_OLD_BIN names this build, not an earlier release");
    path
}

#[test]
#[ignore = "needs the previous release"]
fn a_cluster_of_the_previous_release_is_upgraded_under_load() {
    let (dir, old) = (folder(), previous_release());
    let mut cluster = Cluster { nodes: Vec::new(), token: TOKEN.into() };
    let join = |cluster: &mut Cluster, program: Option<&PathBuf>| {
        let peers: Vec<_> = cluster.nodes.iter().map(|node| node.address.clone()).collect();
        let home = dir.path().join(format!("node{}", peers.len()));
        let mut node = Member::new(&home, &repaired_every("1s"), &peers, Some(TOKEN));
        node.run(program.cloned()).start();
        cluster.nodes.push(node);
    };
    (0..3).for_each(|_| join(&mut cluster, Some(&old)));
    cluster.await_safe();
    let create = |cluster: &Cluster| {
        cluster.nodes[0].client.data("/api/v1/admin/namespaces", &[("second.retention", "7d")])
    };
    let start = yesterday();
    let loads = [Load::new("a", 50, start, 1_000).every(Duration::from_millis(30))];
    under_load(&loads, &cluster.clients(), Random::announced("upgrade").number(), || {
        progress(&loads, 20);
        // An upgraded node bootstraps from old nodes, and then an old node bootstraps from a mix of both versions.
        join(&mut cluster, None);
        cluster.await_safe();
        restart(&mut cluster, 0, &loads, |node| node.run(None));
        join(&mut cluster, Some(&old));
        cluster.await_safe();
        progress(&loads, 20);
        check_all(&loads, &cluster.clients());
        let refusal = create(&cluster).unwrap_err();
        assert!(refusal.contains("a second namespace"), "{refusal}");
        roll(&mut cluster, &loads, |node| node.run(None));
        tests::until::until("a second namespace", PATIENCE, || create(&cluster));
    });
    let second = cluster.nodes[1].client.in_namespace("second");
    assert_eq!(second.data("/api/v1/labels", &[]), Ok(serde_json::json!([])));
    assert_eq!(second.post_bytes("/api/v1/import/prometheus", b"m 1\n").unwrap().0, 204);
    assert_eq!(second.data("/api/v1/labels", &[]), Ok(serde_json::json!(["__name__"])));
    cluster.await_healed(start, loads[0].end(), tests::process::BOUND);
    check_all(&loads, &cluster.clients());
}
