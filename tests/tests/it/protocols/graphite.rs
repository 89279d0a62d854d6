//! The Graphite port, and collectd as its sender.

use super::{Node, TOKENS};
use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream, UdpSocket};
use std::process::Command;
use tests::certificates::save;
use tests::process::{BOUND, Process, Sarsen};
use tests::random::now_ms;

fn connect(node: &Node) -> TcpStream {
    let stream = TcpStream::connect(("127.0.0.1", node.graphite_port)).unwrap();
    stream.set_read_timeout(Some(BOUND)).unwrap();
    stream
}

/// Sends `text`, and waits until the node has closed the connection.
fn send(node: &Node, text: &str) {
    let mut stream = connect(node);
    stream.write_all(text.as_bytes()).unwrap();
    // A node that refuses the sender may reset the connection.
    let _ = stream.shutdown(Shutdown::Write).and_then(|()| stream.read(&mut [0]));
}

#[test]
fn lines_arrive_over_tcp_and_udp() {
    let (node, now) = (Node::start("", &[]), now_ms() / 1000);
    let lines: String = (0..5000).map(|n| format!("file.line;n={n} 1 {now}\r\n")).collect();
    send(&node, &format!("\u{feff}{lines}\r\nnot a line\r\nfile.line 1"));
    assert_eq!(node.values("count({'file.line'})"), [5001.0]);
    node.await_log("not a line");

    let mut open = connect(&node);
    open.write_all(b"open.line 2\nopen.part 3").unwrap();
    node.await_values("{__name__=~'open.*'}", &[2.0]);
    open.write_all(b"4\n").unwrap();
    node.await_values("{__name__=~'open.*'}", &[2.0, 34.0]);

    let udp = UdpSocket::bind("127.0.0.1:0").unwrap();
    for datagram in ["udp.a 5", "udp.b 6\nudp.c 7\n"] {
        udp.send_to(datagram.as_bytes(), ("127.0.0.1", node.graphite_port)).unwrap();
    }
    node.await_values("{__name__=~'udp.*'}", &[5.0, 6.0, 7.0]);

    send(&node, "POST / HTTP/1.1\r\n\r\nfrom.browser 1\n");
    assert_eq!(node.values("{'from.browser'}"), [0.0; 0]);
}

#[test]
fn a_stopping_node_stores_the_complete_lines_in_transit() {
    let mut node = Node::start("", &[]);
    let mut stream = connect(&node);
    stream.write_all(b"line.before 1\n").unwrap();
    node.await_values("{'line.before'}", &[1.0]);
    stream.write_all(b"line.last 2\nline.cut 3").unwrap();
    assert!(node.sarsen.process.terminate().success());
    node.sarsen = Sarsen::start(node.dir.path());
    assert_eq!(node.values("{__name__=~'line.*'}"), [1.0, 2.0]);
}

#[test]
fn a_node_with_credentials_takes_lines_only_if_it_is_told_to() {
    let closed = Node::start(TOKENS, &[]);
    send(&closed, "m 1\n");
    closed.await_log("`graphite_anonymous`");
    assert_eq!(closed.values("m"), [0.0; 0]);
    let open = Node::start(TOKENS, &["--graphite-anonymous"]);
    send(&open, "m 1\n");
    assert_eq!(open.values("m"), [1.0]);
}

#[test]
#[ignore = "needs collectd"]
fn collectd_writes_paths_and_tags() {
    let node = Node::start("", &[]);
    let path = std::env::var_os("PATH").unwrap();
    let sbin = std::env::split_paths(&path).find(|dir| dir.join("collectd").is_file()).unwrap();
    let (usr, dir, port) = (sbin.parent().unwrap().display(), node.dir.path(), node.graphite_port);
    let config = format!(
        r#"Hostname "web1"
BaseDir {dir:?}
PluginDir "{usr}/lib/collectd"
TypesDB "{usr}/share/collectd/types.db"
Interval 0.2
LoadPlugin load
LoadPlugin write_graphite
<Plugin write_graphite>
  <Node "paths">
    Host "127.0.0.1"
    Port "{port}"
  </Node>
  <Node "tags">
    Host "127.0.0.1"
    Port "{port}"
    Protocol "udp"
    UseTags true
  </Node>
</Plugin>
"#
    );
    let mut command = Command::new("collectd");
    command.args(["-f", "-C", &save(dir.join("collectd.conf"), &config)]);
    let _collectd = Process::start("collectd", &mut command, &dir.join("collectd.log"));
    node.await_values(r"count({__name__=~'web1\\.load\\.load\\..*term'})", &[3.0]);
    node.await_values("count({host='web1', plugin='load'})", &[3.0]);
}

#[test]
fn last_line_without_an_end_is_stored_with_advice_or_dropped_on_request() {
    for (arguments, values) in [(&[][..], &[1.0, 2.0][..]), (&["--graphite-require-line-end"], &[1.0])] {
        let node = Node::start("", arguments);
        send(&node, "cut.a 1\ncut.b 2");
        assert_eq!(node.values("{__name__=~'cut.*'}"), values);
        node.await_log(if arguments.is_empty() { "may be cut off" } else { "no line end" });
    }
}
