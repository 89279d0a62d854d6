//! Tests of the series order in instant query results. The expected orders are those of Prometheus.

use super::*;

/// Returns a source with the metrics `m` and `n`, deliberately unsorted.
fn source() -> Memory {
    let m = [("c", 7.0), ("f", 0.0), ("a", 5.0), ("d", 5.0), ("e", 3.0), ("b", 1.0)];
    let n = [("d", 1.0), ("b", 20.0), ("c", 3.0), ("a", 2.0)];
    let group = |x: &str| if "bdf".contains(x) { "0" } else { "1" };
    let source = m.iter().fold(Memory::default(), |source, (x, value)| {
        source.with("m", &[("g", group(x)), ("x", x)], 1000, &some(&[*value]))
    });
    n.iter().fold(source, |source, (x, value)| source.with("n", &[("x", x)], 1000, &some(&[*value])))
}

/// Runs `query` and concatenates the `x` labels of the result, in upper case for series without a `g` label.
fn rows(query: &str) -> String {
    let Value::Vector(vector) = instant(&source(), query, 0).unwrap().value else { panic!("no vector") };
    let row = |labels: &Labels| {
        let x = labels.get("x").unwrap_or("").to_string();
        if labels.get("g").is_some() { x } else { x.to_uppercase() }
    };
    vector.iter().map(|(labels, _, _)| row(labels)).collect()
}

#[test]
fn what_stands_around_a_sorted_vector_keeps_its_order() {
    for (query, expected) in [
        ("m", "bdface"),
        ("topk(4, m) > 0", "cdae"),
        ("100 * topk(4, m)", "cdae"),
        ("-topk(4, m)", "cdae"),
        ("abs((topk(4, m)))", "cdae"),
        (r#"label_replace(sort(m), "y", "1", "", "")"#, "fbedac"),
        (r#"label_join(sort_desc(m), "y", "-", "x")"#, "cdaebf"),
        ("clamp(sort(m), 1, 5)", "fbedac"),
        ("timestamp(sort(m))", "fbedac"),
        ("sum by (x, g) (sort(m))", "fbedac"),
        ("quantile by (x, g) (0.5, sort(m))", "fbedac"),
        ("sort(m) == m", "fbedac"),
        ("sort(m) unless on (x) n", "fe"),
        ("sort(m) and on (x) n", "bdac"),
        ("sort(m) + on (x) n", "BDAC"),
        ("m + on (x) sort(n)", "ABCD"),
        ("sort(m) + on (x) group_left n", "bdac"),
        ("n + on (x) group_right sort_desc(m)", "cdab"),
        ("sort(m) / on (g) group_left sum by (g) (m)", "fbedac"),
        ("histogram_quantile(0.5, sort(m))", ""),
    ] {
        assert_eq!(rows(query), expected, "{query}");
    }
}

#[test]
fn both_sides_of_or_keep_their_order() {
    assert_eq!(rows("topk(2, m) or n"), "cdABCD");
    assert_eq!(rows("n or topk(2, m)"), "ABCDcd");
    assert_eq!(rows("sort(n) or sort(m)"), "DACBfbedac");
    assert_eq!(rows("n or m"), "bdfaceABCD");
}

#[test]
fn equal_values_keep_their_order_or_that_of_their_labels() {
    assert_eq!(rows("sort(m * 0)"), "bdface");
    assert_eq!(rows("sort_desc(m * 0)"), "bdface");
    assert_eq!(rows("sort(sort_desc(m) * 0)"), "cdaebf");
    assert_eq!(rows("topk(6, m * 0)"), "bdface");
    assert_eq!(rows("topk(3, sort_desc(m) * 0)"), "cda");
    assert_eq!(rows("bottomk(3, sort(m) * 0)"), "fbe");
}
