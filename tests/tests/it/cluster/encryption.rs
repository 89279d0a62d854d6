//! Tests of TLS between nodes: encryption on the wire, rejected nodes, and certificate and token rotation under load.

use super::*;
use std::net::UdpSocket;
use std::os::fd::FromRawFd;
use std::path::Path;
use tests::certificates::{Authority, save};
use tests::namespaces::inside;
use tests::process::BOUND;
use tests::random::Random;
use tests::until::until;

const NODE_NAME: &str = "node.sarsen.internal";
const TOKEN: &str = "a-token-for-this-test";

/// Captures the packets between nodes in the test's network namespace while `work` runs.
fn capture(work: impl FnOnce() + Send) -> Vec<u8> {
    #[expect(unsafe_code, reason = "socket(2) takes integers, and the new descriptor has no other owner")]
    let socket = unsafe {
        let socket = libc::socket(libc::AF_PACKET, libc::SOCK_DGRAM, (libc::ETH_P_ALL as u16).to_be().into());
        assert!(socket >= 0, "{}", std::io::Error::last_os_error());
        UdpSocket::from_raw_fd(socket)
    };
    socket.set_read_timeout(Some(Duration::from_millis(100))).expect("a time is no zero");
    let (mut all, mut packet) = (Vec::new(), vec![0; 1 << 17]);
    thread::scope(|scope| {
        let work = scope.spawn(work);
        while !work.is_finished() {
            let length = socket.recv(&mut packet).unwrap_or(0);
            // Bytes 12 to 15 of an IPv4 header are the source address.
            if packet[12..14] == [10, 77] {
                all.extend_from_slice(&packet[..length]);
            }
        }
    });
    all
}

#[test]
#[ignore = "needs root"]
fn no_name_is_on_the_wire_unless_encryption_is_turned_off() {
    if !inside() {
        return;
    }
    partition::network(3);
    let names = ["confidential_metric", "confidential_label", "confidential_value"];
    for (mode, are_seen) in [("off", true), ("auto", false)] {
        let dir = folder();
        let wire = capture(|| {
            let mut nodes: Vec<_> =
                (0..3).map(|number| partition::member(dir.path(), number, TOKEN)).collect();
            nodes.iter_mut().for_each(|node| node.set("SARSEN_CLUSTER_TLS", mode).start());
            let cluster = Cluster { nodes, token: TOKEN.into() };
            cluster.await_safe();
            let [metric, label, value] = names;
            for (number, client) in cluster.clients().iter().cycle().take(30).enumerate() {
                let line = format!("{metric}{{{label}=\"{value}{number}\"}} 1\n");
                until("a write and a read", BOUND, || {
                    client.send("POST", "/api/v1/import/prometheus", &[], line.as_bytes())?;
                    let found = client.data("/api/v1/series", &[("match[]", metric)])?;
                    found.get(number).map(drop).ok_or(found.to_string())
                });
            }
            let client = &cluster.nodes[0].client;
            client.await_condition("unencrypted", are_seen);
            assert!(client.await_condition("unauthenticated", true).contains("web_config_file"));
            await_logged(&cluster.nodes[0], "10.78.0.2:7420 has no authentication");
        });
        assert!(wire.len() > 50_000, "only {} bytes were captured", wire.len());
        for name in names {
            assert_eq!(
                wire.windows(name.len()).any(|bytes| bytes == name.as_bytes()),
                are_seen,
                "{mode}: {name}"
            );
        }
    }
}

fn await_logged(node: &Member, text: &str) {
    node.process.as_ref().expect("the node runs").await_output(text);
}

/// Writes certificate files to `dir` and returns settings for a node that trusts `trusted` and is signed by `signer`.
fn provided(dir: &Path, trusted: &Authority, signer: &Authority, name: &str, days: i64) -> Settings {
    let [certificate, key] = signer.issue(name, days).save(dir, "node");
    let environment = vec![
        ("SARSEN_CLUSTER_TLS_CA_FILE", save(dir.join("ca.crt"), &trusted.pem)),
        ("SARSEN_CLUSTER_TLS_CERT_FILE", certificate),
        ("SARSEN_CLUSTER_TLS_KEY_FILE", key),
    ];
    Settings { environment }
}

#[test]
fn a_wrong_token_and_an_expired_or_foreign_certificate_are_refused_by_name() {
    let (dir, ours, theirs) = (folder(), Authority::new("ours"), Authority::new("theirs"));
    let at = |name: &str| dir.path().join(name);
    let by_token = Cluster::start(&at("token"), 1);
    let join = [by_token.nodes[0].address.clone()];
    let said = Member::new(&at("wrong"), &Settings::default(), &join, Some(TOKEN)).refused(15);
    assert!(said.contains("the join token is not this cluster's"), "{said}");
    await_logged(&by_token.nodes[0], "reason=token");

    let cluster = Cluster::start_with(dir.path(), 1, &provided(dir.path(), &ours, &ours, NODE_NAME, 90));
    let (first, join) = (&cluster.nodes[0], [cluster.nodes[0].address.clone()]);
    let joining = |case: &str, signer, name, days| {
        Member::new(&at(case), &provided(&at(case), &ours, signer, name, days), &join, None)
    };
    let said = joining("foreign", &theirs, NODE_NAME, 90).refused(1);
    assert!(said.contains("was issued by an untrusted authority, \"CN=theirs\""), "{said}");
    await_logged(first, "reason=certificate");
    let said = joining("other", &ours, "printer.example", 90).refused(1);
    assert!(said.contains("lacks the name node.sarsen.internal"), "{said}");
    // A cluster with provided certificates rejects a node that has only the join token, with or without TLS.
    for (key, value, why) in [
        (
            "SARSEN_CLUSTER_TLS_CA_FILE",
            at("ca.crt").display().to_string(),
            "derived from the join token is not accepted",
        ),
        ("SARSEN_CLUSTER_TLS", "off".into(), "takes only encrypted connections"),
    ] {
        let settings = Settings { environment: vec![(key, value)] };
        let said = Member::new(&at(key), &settings, &join, Some(&cluster.token)).refused(1);
        assert!(said.contains(why), "{said}");
    }

    let mut expired = joining("expired", &ours, NODE_NAME, -1);
    expired.spawn();
    await_logged(first, "reason=expired");
    await_logged(&expired, "expired on");
    ours.issue(NODE_NAME, 90).save(&at("expired"), "node");
    expired.await_ready();
}

fn loads() -> [Load; 1] {
    [Load::new("a", 50, yesterday(), 1_000).every(Duration::from_millis(30))]
}

#[test]
fn provided_certificates_are_renewed_without_a_failed_write() {
    let (dir, old, new) = (folder(), Authority::new("old"), Authority::new("new"));
    let mut cluster = Cluster::start_with(dir.path(), 3, &provided(dir.path(), &old, &old, NODE_NAME, 3));
    let (loads, clients) = (loads(), cluster.clients());
    clients[0].await_condition("certificate_expiring", true);
    under_load(&loads, &clients, Random::announced("renewal").number(), || {
        progress(&loads, 10);
        let repeated = loads[0].repeated.load(Ordering::Relaxed);
        provided(dir.path(), &new, &new, NODE_NAME, 90);
        for client in &clients {
            client.await_condition("certificate_expiring", false);
        }
        progress(&loads, 10);
        assert_eq!(loads[0].repeated.load(Ordering::Relaxed), repeated, "no write was sent twice");
        // Restart a node, so that it must reconnect without ever having loaded the old authority.
        restart(&mut cluster, 2, &loads, |node| node);
    });
    check_all(&loads, &clients);
}

#[test]
fn a_cluster_without_tls_is_encrypted_and_gets_a_new_token_under_load() {
    let dir = folder();
    let mut cluster = Cluster { nodes: Vec::new(), token: TOKEN.into() };
    for number in 0..3 {
        let join: Vec<_> = cluster.nodes.iter().map(|node| node.address.clone()).collect();
        let mut node =
            Member::new(&dir.path().join(format!("node{number}")), &Settings::default(), &join, Some(TOKEN));
        // The last node prefers TLS, but joins nodes that have it turned off.
        if number < 2 {
            node.set("SARSEN_CLUSTER_TLS", "off");
        }
        node.start();
        cluster.nodes.push(node);
    }
    cluster.await_safe();
    let (loads, clients) = (loads(), cluster.clients());
    assert!(clients[2].await_condition("unencrypted", true).contains("upgrade them"));
    restart(&mut cluster, 2, &[], |node| node.set("SARSEN_CLUSTER_TLS", "off"));
    under_load(&loads, &clients, Random::announced("upgrade").number(), || {
        progress(&loads, 20);
        roll(&mut cluster, &loads, |node| node.set("SARSEN_CLUSTER_TLS", "auto"));
        for client in &clients {
            client.await_condition("unencrypted", false);
        }
        roll(&mut cluster, &loads, |node| {
            node.set("SARSEN_JOIN_TOKEN", "a-token-that-was-never-sent")
                .set("SARSEN_JOIN_TOKEN_PREVIOUS", TOKEN)
        });
        roll(&mut cluster, &loads, |node| node.set("SARSEN_JOIN_TOKEN_PREVIOUS", "none"));
    });
    check_all(&loads, &clients);
    let join = [cluster.nodes[0].address.clone()];
    Member::new(&dir.path().join("late"), &Settings::default(), &join, Some(TOKEN)).refused(15);
}
