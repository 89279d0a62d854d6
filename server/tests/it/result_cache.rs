//! The result cache, as a client sees it.

use crate::node::Node;
use ingest::remote_write::encode::Series;

#[test]
fn a_refreshed_query_reuses_steps_and_sees_late_and_deleted_samples() {
    let node = Node::with(&[("SARSEN_SELF_SCRAPE_INTERVAL", "0"), ("SARSEN_HTTP_DELETE_SERIES", "yes")]);
    let end = server::time::now().0 / 60_000 * 60;
    let samples: Vec<(i64, f64)> = (end - 3000..end).map(|second| (1000 * second, 1.0)).collect();
    for i in 0..40 {
        assert_eq!(
            node.write(&[Series::new(&[("__name__", "m"), ("i", &i.to_string())], &samples)]).status,
            204
        );
    }
    let path =
        format!("/api/v1/query_range?query=sum(sum_over_time(m[1m]))&start={}&end={end}&step=60", end - 3000);
    let hits = || {
        let metrics = node.get("/metrics").text();
        let line = metrics.lines().find_map(|line| line.strip_prefix("sarsen_query_cache_hits_total "));
        line.unwrap().parse::<u64>().unwrap()
    };
    let refresh = || {
        let answer = node.get(&path).text();
        assert_eq!(answer, node.get(&format!("{path}&nocache=1")).text());
        answer
    };
    let [first, ..] = [(); 3].map(|()| refresh());
    assert_eq!(hits(), 1);
    assert_eq!(node.get(&format!("{path}&stats=1")).status, 200);
    assert_eq!(hits(), 1);

    let late = Series::new(&[("__name__", "m"), ("i", "late")], &[(1000 * (end - 300), 0.5)]);
    assert_eq!(node.write(&[late]).status, 204);
    assert!(refresh().contains("2400.5"));
    assert_eq!(hits(), 2);
    assert_eq!(node.post("/api/v1/admin/tsdb/delete_series?match[]={i=%22late%22}", &[], b"").status, 204);
    assert_eq!(refresh(), first);
}
