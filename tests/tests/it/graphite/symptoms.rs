//! The ways in which other databases answer Graphite's queries wrongly, and the deliberate differences from graphite-web.

use super::*;
use crate::backup::flush;
use tests::process::BOUND;
use tests::until::until;

#[test]
fn each_series_has_its_own_step_so_derivatives_have_no_gaps() {
    let scene = Scene::new(1);
    let late = (0..2 * HOUR).step_by(30).map(|time| time + time / 30 % 3);
    write(&scene.client, &[scene.series("c.slow", late, |time| (time / 30) as f64)]);
    scene.fill("c.fast", 10, |time| time as f64);

    assert_eq!(scene.points("c.slow", [HOUR, HOUR + 60]), [(3630, 121.0), (3660, 122.0)]);
    assert_eq!(scene.points("nonNegativeDerivative(c.slow)", [0, 90]), [(30, -1.0), (60, 1.0), (90, 1.0)]);
    assert_eq!(scene.points("perSecond(c.fast)", [0, 30]), [(10, -1.0), (20, 1.0), (30, 1.0)]);
}

#[test]
fn setting_and_header_override_the_step_and_the_later_sample_of_a_slot_wins() {
    let scene = Scene::new(1);
    scene.fill("stats.a", 10, |time| (HOUR - time) as f64);
    scene.client.data(NAMESPACES, &[("default.graphite_steps", "other:1s; stats.**:60")]).unwrap();
    assert!(scene.client.get(NAMESPACES).unwrap().body.contains("other:1s;stats.**:1m"));
    assert_eq!(scene.points("stats.a", [0, 60]), [(60, 3490.0)]);

    let path = format!("/graphite/render?target=stats.a&from={}&until={}", scene.origin, scene.origin + 30);
    let answer = scene.client.send("GET", &path, &[("Storage-Step", "30s")], b"").unwrap();
    assert_eq!(answer.json()[0]["datapoints"], json!([[3550, scene.origin + 30]]));
}

#[test]
fn sparse_and_silent_series_take_the_step_of_the_others() {
    let scene = Scene::new(1);
    scene.fill("e.busy", 10, |_| 1.0);
    let sparse = scene.series("e.sparse", [420, 1200, 3620], |_| 5.0);
    write(&scene.client, &[sparse, scene.series("e.silent", [-2 * DAY], |_| 9.0)]);

    assert_eq!(scene.points("sumSeries(e.*)", [HOUR, HOUR + 30]), [(3610, 1.0), (3620, 6.0), (3630, 1.0)]);
    assert_eq!(scene.points("transformNull(e.silent)", [HOUR, HOUR + 60]), [(3660, 0.0)]);
    assert_eq!(scene.render("e.unknown", [0, HOUR], &[]), []);
}

#[test]
fn lists_are_paired_by_name_on_every_node() {
    let mut scene = Scene::new(3);
    for host in 1..=12 {
        scene.fill(&format!("used.h{host}"), 60, |_| f64::from(host));
        scene.fill(&format!("size.h{host}"), 60, |_| f64::from(4 * host));
    }
    scene.cluster.nodes[2].kill();

    for node in 0..2 {
        scene.client = scene.cluster.nodes[node].client.clone();
        let all = scene.render("divideSeriesLists(used.*,size.*)", [0, 60], &[]);
        assert!(all.len() == 12 && all.is_sorted_by_key(|(name, _)| name), "{all:?}");
        assert!(all.iter().all(|(_, points)| points == &[(60, 0.25)]), "{all:?}");
        assert_eq!(scene.json("metrics/expand", &[("query", "*")]), json!({ "results": ["size", "used"] }));
    }

    scene.cluster.nodes[0].kill();
    assert_eq!(scene.ask("render", &[("target", "used.*")]).status, 503);
}

#[test]
fn shifted_summary_has_the_earlier_values_at_the_present_times() {
    let scene = Scene::new(1);
    scene.fill("m", 10, |time| time as f64);
    let earlier = scene.points("summarize(m,'10min','max')", [0, 1200]);
    let shifted = scene.points("timeShift(summarize(m,'10min','max'),'1h')", [HOUR, HOUR + 1200]);
    assert_eq!(earlier, [(0, 590.0), (600, 1190.0), (1200, 1200.0)]);
    assert_eq!(shifted, Vec::from_iter(earlier.into_iter().map(|(time, value)| (time + HOUR, value))));
}

#[test]
fn functions_see_all_points_whatever_max_data_points_is() {
    let scene = Scene::new(1);
    scene.fill("m", 10, |_| 1.0);
    let sums = scene.render("summarize(m,'1h')", [-1, 2 * HOUR - 1], &[("maxDataPoints", "10")]);
    assert_eq!(sums[0].1[..2], [(0, 360.0), (HOUR, 360.0)]);
    let thinned = scene.render("cumulative(m)", [-1, 2 * HOUR - 1], &[("maxDataPoints", "10")]);
    assert_eq!(thinned[0].1[0], (720, 72.0));
}

#[test]
fn different_steps_are_combined_in_a_range_that_begins_at_any_second() {
    let scene = Scene::new(1);
    scene.fill("m.a", 10, |time| time as f64);
    scene.fill("m.b", 30, |_| 1000.0);
    assert_eq!(scene.points("sumSeries(m.*)", [29, 89]), [(30, 1040.0), (60, 1070.0)]);
    for from in 1..60 {
        assert!(scene.points("m.b", [from, from + 120]).iter().map(|(_, value)| value).eq(&[1000.0; 4]));
    }

    // Here graphite-web returns values at wrong times.
    assert_eq!(scene.points("asPercent(m.a,m.b)", [29, 89]), [(30, 4.0), (60, 7.000000000000001)]);
    assert_eq!(scene.render("movingMax(m.*,2)", [600, 620], &[])[0].1, [(610, 610.0), (620, 620.0)]);
}

#[test]
fn total_of_a_percentage_is_always_evaluated_and_may_lack_a_name() {
    let scene = Scene::new(1);
    scene.fill("m.a", 60, |_| 1.0);
    scene.fill("m.b", 60, |_| 2.0);
    assert_eq!(scene.render("pct(m.*,alias(m.b,''))", [0, 60], &[])[0].0, "asPercent(m.a,m.*)");

    let from = scene.origin.to_string();
    let target = "pct(none,divideSeriesLists(m.*,m.a))";
    assert_eq!(scene.ask("render", &[("target", target), ("from", &from)]).status, 400);
}

#[test]
fn downsampled_time_has_the_finest_step_that_covers_it_and_exact_sums() {
    let scene = Scene::new(1);
    write(&scene.client, &[scene.series("m", (30..DAY).step_by(60), |time| (time / 60 % 5) as f64)]);
    // These samples lie on the boundaries of the intervals.
    write(&scene.client, &[scene.series("aligned", (0..DAY).step_by(60), |time| (time / 60) as f64)]);
    scene.client.data(NAMESPACES, &[("default.downsample", "5m:forever,1h:forever")]).unwrap();
    assert_eq!(scene.points("m", [HOUR, HOUR + 120]), [(3660, 1.0), (3720, 2.0)]);

    flush(&scene.cluster.nodes[0]);
    until("the shorter retention", BOUND, || scene.client.data(NAMESPACES, &[("default.retention", "2d")]));
    until("the horizon", BOUND, || {
        let listed = scene.client.get(NAMESPACES)?;
        listed.body.contains("downsampled_until").then_some(()).ok_or(listed.body)
    });
    for (target, value) in [("m", 2.0), ("consolidateBy(m,'max')", 4.0), ("cumulative(m)", 10.0)] {
        assert_eq!(scene.points(target, [HOUR, HOUR + 600]), [(3900, value), (4200, value)], "{target}");
    }
    for (target, first, second) in [
        ("aligned", 67.0, 72.0),
        ("cumulative(aligned)", 335.0, 360.0),
        ("consolidateBy(aligned,'min')", 65.0, 70.0),
        ("consolidateBy(aligned,'first')", 65.0, 70.0),
    ] {
        assert_eq!(scene.points(target, [HOUR, HOUR + 600]), [(3900, first), (4200, second)], "{target}");
    }
}

#[test]
fn bounds_and_limits_are_named() {
    let scene = Scene::new(1);
    scene.fill("m", 10, |_| 1.0);
    let windows = format!("{}m{}", "movingSum(".repeat(6), ",2)".repeat(6));
    let from = scene.origin.to_string();
    scene.client.data(NAMESPACES, &[("default.query_samples_max", "1000")]).unwrap();

    for (target, status, cause) in [
        ("stdev(m,5)", 400, "unknown function `stdev`"),
        ("sumSeries(m", 400, "expected `,` or `)`"),
        (&windows, 400, "doubles the work"),
        ("m", 422, "query_samples_max"),
        ("timeFunction('t',1)", 422, "query_samples_max"),
    ] {
        let answer = scene.ask("render", &[("target", target), ("from", &from)]);
        assert!(answer.status == status && answer.body.contains(cause), "{target}: {answer:?}");
    }
}
