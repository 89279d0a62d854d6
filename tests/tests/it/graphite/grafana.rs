//! The requests of Grafana's data source.

use super::*;

#[test]
fn requests_of_grafana_work_below_both_prefixes() {
    let scene = Scene::new(1);
    for name in ["web.a.cpu", "web.b.cpu", "web.a.cpu;dc=eu1", "disk;dc=eu2;name=sda"] {
        scene.fill(name, 60, |_| 2.5);
    }
    let time = scene.origin + 60;
    let times = format!("from={}&until={time}", scene.origin);

    for prefix in ["/graphite", "/api/v1/graphite", "/ns/default/graphite"] {
        let send = |method, route: &str, body: &str| {
            let form = [("Content-Type", "application/x-www-form-urlencoded")];
            let answer =
                scene.client.send(method, &format!("{prefix}/{route}"), &form, body.as_bytes()).unwrap();
            assert_eq!(answer.status, 200, "{route}: {answer:?}");
            answer.json()
        };
        let render = |target: &str| {
            let target = target.replace('%', "%25").replace(';', "%3B");
            send(
                "POST",
                "render",
                &format!("target={target}&{times}&format=json&maxDataPoints=300&cacheTimeout=60"),
            )
        };

        let health = send("POST", "render", "target=constantLine(100)&from=-1h&until=now&format=json");
        assert_eq!(health[0]["datapoints"][2][0], 100);
        assert_eq!(
            render(r#"aliasSub(web.{a,c}.cpu, "(^.*$)", "\1 A")"#),
            json!([{ "target": "web.a.cpu A", "tags": { "name": "web.a.cpu" }, "datapoints": [[2.5, time]] }])
        );
        assert_eq!(render("seriesByTag('name=disk')")[0]["target"], "disk;_name=sda;dc=eu2");
        assert_eq!(render("aliasByTags(seriesByTag('dc=~eu','name!=disk'),'dc')")[0]["target"], "eu1");

        assert_eq!(
            send("POST", &format!("metrics/find?{times}"), "query=web.{a,b}.*"),
            json!([{ "text": "cpu", "id": "web.{a,b}.cpu", "leaf": 1, "expandable": 0, "allowChildren": 0 }])
        );
        for (route, expected) in [
            ("metrics/expand?query=web.*", json!({ "results": ["web.a", "web.b"] })),
            ("tags/autoComplete/tags?expr=name%3Ddisk&limit=5", json!(["_name", "dc"])),
            ("tags/autoComplete/values?tag=dc&valuePrefix=eu&expr=name%3D~web", json!(["eu1"])),
            ("version?", json!("1.1.10")),
            ("events/get_data?tags=deploy", json!([])),
        ] {
            assert_eq!(send("GET", &format!("{route}&{times}"), ""), expected, "{route}");
        }
        let functions = send("GET", "functions", "");
        assert_eq!(
            functions["aliasByNode"]["params"][1],
            json!({ "name": "nodes", "type": "nodeOrTag", "required": true, "multiple": true })
        );
    }
}

#[test]
fn labels_that_a_proxy_adds_are_no_tags_and_the_query_log_has_the_target() {
    let scene = Scene::new(1);
    scene.fill("m.x;team=a", 60, |_| 1.0);
    scene.fill("m.x;team=b", 60, |_| 2.0);
    assert_eq!(scene.render("m.*", [0, 60], &[]), []);
    assert_eq!(
        scene.render("m.*", [0, 60], &[("extra_label", "team=b")]),
        [("m.x".to_owned(), vec![(60, 2.0)])]
    );
    assert_eq!(scene.json("tags/autoComplete/tags", &[("extra_label", "team=b")]), json!(["name"]));
    assert_eq!(
        scene.json("tags/autoComplete/values", &[("tag", "team"), ("extra_label", "team=b")]),
        json!([])
    );

    assert_eq!(scene.ask("render", &[("target", "noSuchFunction(m)")]).status, 400);
    assert!(scene.client.get("/api/v1/status/queries").unwrap().body.contains("noSuchFunction(m)"));
}
