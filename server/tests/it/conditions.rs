//! Abnormal conditions are reported consistently by every status endpoint and command.

use crate::node::{Node, sarsen, until};
use ingest::remote_write::encode::Series;

#[test]
fn a_node_whose_disk_is_nearly_full_says_everywhere_that_it_is_read_only() {
    // Require more free space than any disk has.
    let node =
        Node::with(&[("SARSEN_SELF_SCRAPE_INTERVAL", "0"), ("SARSEN_LIMITS_DISK_FREE_MIN", "8000000TiB")]);
    let write = || node.write(&[Series::new(&[("__name__", "up")], &[(1_700_000_040_000, 1.0)])]);
    until("writes are refused", || (write().status == 503).then_some(()));

    // The node still serves queries, so it stays ready.
    assert_eq!(node.get("/api/v1/query?query=1").status, 200);
    let ready = node.get("/-/ready");
    assert_eq!((ready.status, &ready.json()["ready"]), (200, &true.into()));
    let reason = ready.json()["reason"].as_str().unwrap().to_owned();
    assert!(reason.starts_with("read-only: ") && reason.contains("`limits.disk_free_min`"), "{reason}");
    assert_eq!(ready.json()["conditions"][0]["condition"], "read_only");

    let cluster = &node.get("/api/v1/status/cluster").json()["data"];
    assert_eq!((&cluster["safety"], &cluster["title"]), (&"unavailable".into(), &"READ-ONLY".into()));
    assert_eq!(cluster["nodes"][0]["read_only"], true);
    assert_eq!(node.get("/api/v1/status/node").json()["data"]["conditions"][0]["condition"], "read_only");
    let page = node.get("/").text();
    assert!(page.contains("READ-ONLY: ") && page.contains("read_only: "), "{page}");
    let metrics = node.get("/metrics").text();
    assert!(metrics.contains("sarsen_condition{condition=\"read_only\"} 1"), "{metrics}");
    assert!(metrics.contains("sarsen_condition{condition=\"damage\"} 0"), "{metrics}");

    let status = sarsen().args(["status", "--url", &node.url]).output().unwrap();
    let status = String::from_utf8(status.stdout).unwrap();
    assert!(status.starts_with("READ-ONLY: ") && status.contains("\nCRITICAL read_only: "), "{status}");
}

#[test]
fn one_node_is_told_calmly_that_it_is_the_only_one() {
    for (factor, first) in
        [("3", "ONE NODE: reads and writes work"), ("1", "AS CONFIGURED: everything has its one copy")]
    {
        let node = Node::with(&[("SARSEN_SELF_SCRAPE_INTERVAL", "0"), ("SARSEN_REPLICATION_FACTOR", factor)]);
        let status = sarsen().args(["status", "--url", &node.url]).output().unwrap();
        let status = String::from_utf8(status.stdout).unwrap();
        assert!(status.starts_with(first), "{status}");
        assert!(status.lines().next().unwrap().contains("losing"), "{status}");
    }
}

#[test]
fn a_node_that_waits_for_a_cluster_says_so() {
    let dir = tempfile::tempdir().unwrap();
    let port = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
    let address = format!("127.0.0.1:{port}");
    let mut node = sarsen();
    node.args(["server", "--join", "127.0.0.1:1", "--join-token", "x", "--cluster-listen", "127.0.0.1:0"]);
    node.args(["--http-listen", &address, "--data-dir"]).arg(dir.path());
    let mut node =
        node.stdout(std::process::Stdio::null()).stderr(std::process::Stdio::null()).spawn().unwrap();
    let url = format!("http://{address}");
    let status = until("it waits", || {
        let output = sarsen().args(["status", "--url", &url]).output().unwrap();
        let text = String::from_utf8(output.stdout).unwrap();
        text.starts_with("WAITING: ").then_some(text)
    });
    node.kill().unwrap();
    node.wait().unwrap();
    assert!(status.contains("127.0.0.1:1"), "{status}");
}
