//! `metrics/find` and `metrics/expand`.

use super::*;
use crate::backup::flush;

/// Returns the found names. That of a branch ends with a dot.
fn find(scene: &Scene, query: &str, more: &[(&str, &str)]) -> Vec<String> {
    let nodes = scene.json("metrics/find", &[&[("query", query)], more].concat());
    let name = |node: &Value| {
        format!("{}{}", node["text"].as_str().unwrap(), if node["leaf"] == 1 { "" } else { "." })
    };
    nodes.as_array().unwrap().iter().map(name).collect()
}

#[test]
fn tree_has_more_paths_than_a_lookup_may_list_in_memory_and_in_blocks() {
    let mut scene = Scene::new(1);
    scene.cluster.nodes[0].terminate();
    scene.cluster.nodes[0].set("SARSEN_LIMITS_LOOKUP_NAMES_MAX", "25").start();
    let path = |number: i64| format!("dc{}.host{}.m{}", number % 3, number / 3 % 10, number / 30);
    let series = |number| scene.series(&path(number), [0], |_| 1.0);
    write(&scene.client, &Vec::from_iter((0..900).map(series)));
    write(&scene.client, &[scene.series("old.m", [-30 * DAY], |_| 1.0)]);

    let from = scene.origin.to_string();
    for _ in 0..2 {
        assert_eq!(find(&scene, "*", &[]), ["dc0.", "dc1.", "dc2.", "old."]);
        assert_eq!(find(&scene, "*", &[("from", &from)]), ["dc0.", "dc1.", "dc2."]);
        assert_eq!(find(&scene, "dc{0,1}.host[1-2]", &[]), ["host1.", "host2."]);
        assert_eq!(find(&scene, "dc1.host7.m2[89]", &[]), ["m28", "m29"]);

        let refused = scene.ask("metrics/find", &[("query", "dc0.host0.*")]);
        assert!(refused.status == 422 && refused.body.contains("limits.lookup_names_max"), "{refused:?}");
        flush(&scene.cluster.nodes[0]);
    }
}

#[test]
fn names_with_wildcards_are_found_and_a_leaf_with_children_is_a_branch() {
    let scene = Scene::new(1);
    for path in ["a.*", "a.{x}.c", "a.both", "a.both.c", "a.both-2", "a.leaf"] {
        scene.fill(path, 60, |_| 1.0);
    }

    assert_eq!(find(&scene, "a.*", &[]), ["both.", "{x}.", "*", "both-2", "leaf"]);
    assert_eq!(find(&scene, r"a.\{x\}.*", &[]), ["c"]);
    assert_eq!(scene.render(r"a.\*", [0, 60], &[]), [("a.*".to_owned(), vec![(60, 1.0)])]);
    assert_eq!(scene.points("a.both", [0, 60]), [(60, 1.0)]);
    assert_eq!(
        scene.json("metrics/expand", &[("query", "**.c")]),
        json!({ "results": ["a.both.c", "a.{x}.c"] })
    );
}
