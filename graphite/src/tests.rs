//! Tests of the parser and of the table. `tests/tests/it/graphite` compares answers with graphite-web's.

use crate::check_target;
use crate::functions::FUNCTIONS;
use crate::parser::first_path;
use proptest::prelude::*;

#[test]
fn wrong_targets_are_refused_with_their_cause() {
    let nested =
        |function: &str, rest: &str, depth| format!("{}a{}", function.repeat(depth), rest.repeat(depth));
    for (target, cause) in [
        ("sumSeries(a.b".to_owned(), "expected `,` or `)` at character 14"),
        ("a b".to_owned(), "expected the end of the target"),
        ("alias(a,'b)".to_owned(), "a closing '"),
        ("a|b".to_owned(), "expected a call"),
        ("a.{b,c".to_owned(), "lacks a `}`"),
        ("holtWintersForecast(a)".to_owned(), "unknown function `holtWintersForecast`"),
        ("sumseries(a)".to_owned(), "the most similar is `sumSeries`"),
        ("scale(a)".to_owned(), "`factor` is missing; the function is `scale(seriesList, factor)`"),
        ("scale(a,1,2)".to_owned(), "too many arguments"),
        ("scale(a,1,factor=2)".to_owned(), "given twice"),
        ("summarize(a,'5m')".to_owned(), "'5min'"),
        ("sum('a')".to_owned(), "without quotes"),
        (nested("sum(", ")", 100_000), "nested more than 64 deep"),
        (nested("", "|sum()", 100_000), "nested more than 64 deep"),
        (nested("movingSum(", ",2)", 6), "each doubles the work"),
        (nested("{", "}", 9), "braces are nested"),
        (format!("{{{}}}", "a,".repeat(10_000)), "alternatives"),
    ] {
        let error = check_target(&target).unwrap_err().to_string();
        assert!(error.contains(cause), "{target:.100}: {error}");
    }
    for target in [nested("sum(", ")", 64), nested("timeShift(", ",'1h')", 5), "{a,b}.".repeat(200)] {
        check_target(&target).unwrap();
    }
}

#[test]
fn first_path_of_a_name_is_its_innermost_first_argument() {
    for (name, path) in [
        ("a.b", "a.b"),
        ("summarize(sumSeries(a.{b,c}.*,d), \"1h\", \"sum\")", "a.{b,c}.*"),
        ("scale(up;job=x,2)", "up;job=x"),
        ("scale(1.5,2)", "scale(1.5,2)"),
    ] {
        assert_eq!(first_path(name), path);
    }
}

proptest! {
    #[test]
    fn no_target_makes_the_parser_panic(target in r#"(sum\(|scale\(|alias\(|n=|[a.*?,(){}\[\]!|;=\\'" é1-]){0,24}"#) {
        let _ = check_target(&target);
    }
}

fn page() -> String {
    let mut page = "# Graphite functions\n\n\
        These work in the targets of [Graphite dashboards](../use/graphite.md). A `*` marks a parameter that takes several arguments.\n\
        An aggregation (`func`, `callback`) is `average`, `avg_zero`, `count`, `diff`, `last`, `max`, `median`, `min`, `multiply`, `range`, `stddev` or `sum`.\n"
        .to_owned();
    for (group, functions) in FUNCTIONS {
        page += &format!("\n## {group}\n\n| function | result |\n|---|---|\n");
        for function in *functions {
            let alias = function.alias.map(|alias| format!(" Also called `{alias}`.")).unwrap_or_default();
            page += &format!("| `{}` | {}{alias} |\n", function.signature(), function.description);
        }
    }
    page
}

#[test]
fn reference_page_matches_the_table() {
    let path =
        std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/reference/graphite-functions.md");
    if std::fs::read_to_string(&path).unwrap_or_default() != page() {
        let wanted = std::env::temp_dir().join("sarsen-graphite-functions.md");
        std::fs::write(&wanted, page()).unwrap();
        panic!(
            "docs/reference/graphite-functions.md is not what the table says; copy {} over it",
            wanted.display()
        );
    }
}
