use super::*;
use crate::tests::store::{Memory, labels, ready};

fn expand(text: &str, value: f64) -> String {
    let host = Memory::new();
    host.put("up{id='b'}", 0, 2e6);
    host.put("up{id='a'}", 0, 1.0);
    check(text).unwrap();
    ready(Expander::new(&host, 1500).expand(text, &labels("m{job='j',a='b c'}"), value)).unwrap()
}

#[test]
fn values_and_functions_print_as_in_prometheus() {
    for (text, value, expected) in [
        ("{{ $value }} {{ .Value }} {{ print $value 1 \"a\" }}", 1e6, "1e+06 1e+06 1e+06 1a"),
        ("{{ printf \"%v%% %.1f %5v\" $value $value 1 }}", 1234567.5, "1.2345675e+06% 1234567.5     1"),
        ("{{ $value }} {{ humanize $value }} {{ humanizeDuration $value }}", f64::INFINITY, "+Inf +Inf +Inf"),
        ("{{ $labels }}", 0.0, "map[__name__:m a:b c job:j]"),
        (
            "[{{ $labels.no }}{{ index $labels \"no\" }}{{ toUpper $labels.no }}] {{ eq $labels.no \"\" }}",
            0.0,
            "[] true",
        ),
        (
            "{{ humanize $value }} {{ humanize1024 $value }} {{ humanizePercentage $value }}",
            1234567.5,
            "1.235M 1.177Mi 1.235e+08%",
        ),
        (
            "{{ humanizeDuration $value }} {{ humanizeDuration \"0.25\" }} {{ humanizeDuration -5.5 }}",
            1234567.5,
            "14d 6h 56m 7s 250ms -5.5s",
        ),
        (
            "{{ humanize 0 }} {{ humanize 0.0012 }} {{ humanize 999.99 }} {{ humanize1024 0.5 }}",
            0.0,
            "0 1.2m 1000 0.5",
        ),
        (
            "{{ humanizeTimestamp $value }}, {{ toTime 60 }}",
            1435065584.128,
            "2015-06-23 13:19:44.128 +0000 UTC, 1970-01-01 00:01:00 +0000 UTC",
        ),
        (
            "{{ toDuration 3725.5 }} {{ toDuration 0.25 }} {{ toDuration 0 }} {{ parseDuration \"1h2s\" }}",
            0.0,
            "1h2m5.5s 250ms 0s 3602",
        ),
        (
            "{{ stripPort \"[::1]:80\" }} {{ stripPort \"::1\" }} {{ stripDomain \"a.b.c:80\" }} {{ stripDomain \"10.0.0.1:80\" }}",
            0.0,
            "::1 ::1 a:80 10.0.0.1:80",
        ),
        (
            "{{ title \"aB c-d\" }} {{ reReplaceAll \"(a)b\" \"${1}x\" \"abab\" }} {{ match \"^b\" \"ab\" }}",
            0.0,
            "AB C-D axax false",
        ),
        (
            "{{ externalURL }} {{ pathPrefix }} {{ now }} {{ graphLink \"a b\" }}",
            0.0,
            "http://sarsen.example/base /base 1.5 /graph?g0.expr=a+b&g0.tab=0",
        ),
        (
            "{{ range query \"up\" | sortByLabel \"id\" }}{{ .Labels.id }}={{ . | value }},{{ end }}",
            0.0,
            "a=1,b=2e+06,",
        ),
        (
            "{{ with query \"sum(up)\" }}{{ printf \"%v + 1\" (first . | value) | query | first | value }}{{ end }}",
            0.0,
            "2.000002e+06",
        ),
        ("{{ define \"t\" }}{{ .arg1 }}{{ end }}{{ template \"t\" (args 1 2) }}", 0.0, "2"),
        ("{{ html \"<\" }} {{ js \"'\" }} {{ urlquery $value }}", 1e6, "&lt; \\' 1e%2B06"),
    ] {
        assert_eq!(expand(text, value), expected, "{text}");
    }
}

#[test]
fn an_error_or_too_much_work_becomes_the_text() {
    for (text, words) in [
        ("{{ gt $value 1 }}", "incompatible"),
        ("{{ query \"none\" | first }}", "no elements"),
        ("{{ query \"(\" }}", "parse error"),
        ("{{ humanize \"x\" }}", "cannot convert"),
        ("{{ $x := \"ab\" }}{{ range 60 }}{{ $x = print $x $x }}{{ end }}", "more than 65536 bytes"),
        ("{{ range 40000 }}text{{ end }}", "more than 65536 bytes"),
        ("{{ range 1000 }}{{ range 1000 }}{{ end }}{{ end }}", "budget"),
        ("{{ define \"t\" }}{{ template \"t\" }}{{ end }}{{ template \"t\" }}", "recursion"),
        ("{{ range 40000 }}{{ if $labels.a | toUpper | toLower }}{{ end }}{{ end }}", "too much work"),
        ("{{ range 200 }}{{ $x := query (print .) }}{{ end }}", "more than 100 queries"),
        ("{{ range 2000 }}{{ if match \"a\" \"b\" }}{{ end }}{{ end }}", "too much work"),
        ("{{ $x := 1 }}{{ range 60 }}{{ $x = args $x $x }}{{ end }}{{ html $x }}", "nested too deeply"),
        (
            &*format!("{{{{ $x := args{0} }}}}{{{{ js (args{1}) }}}}", " .".repeat(999), " $x".repeat(999)),
            "65536 bytes",
        ),
    ] {
        let output = expand(text, 0.0);
        assert!(
            output.starts_with("<error expanding template: ") && output.contains(words),
            "{text}: {output}"
        );
    }
}

#[test]
fn a_query_that_fails_temporarily_fails_the_expansion_and_is_not_repeated() {
    let (host, failure) = (Memory::new(), Failure::Temporary("no majority".into()));
    host.broken.replace(Some(("up", failure.clone())));
    let mut expander = Expander::new(&host, 0);
    for _ in 0..2 {
        assert_eq!(
            ready(expander.expand("{{ query \"up\" }}", &Labels::default(), 0.0)),
            Err(failure.clone())
        );
        host.broken.take();
    }
}

#[test]
fn expansions_end_at_the_time_limit() {
    let host = Memory::new();
    let mut expander = Expander::new(&host, 0);
    host.now_ms.set(TIME_MAX_MS + 1);
    let failure = ready(expander.expand("{{ 1 }}", &Labels::default(), 0.0)).unwrap_err();
    assert_eq!(failure, Failure::Temporary("the templates took over 120 s".into()));
}

#[test]
fn a_long_chain_of_branches_is_refused() {
    for link in ["{{else if 0}}", "{{- else\n with 0}}", "{{else\u{a0}if(0)}}"] {
        let chain = |count| ["{{if 0}}", &link.repeat(count), "{{else}}last{{end}}"].concat();
        assert_eq!(expand(&chain(199).repeat(2), 0.0), "lastlast");
        for count in [CHAINED_BRANCHES_MAX + 1, 3000] {
            assert!(check(&chain(count)).unwrap_err().contains("more than 500 `else if`"), "{link}");
        }
    }
}

#[test]
fn regular_expressions_and_times_are_those_of_go() {
    for (text, expected) in [
        (r#"reReplaceAll " {.*}$" "" "uplink {7}""#, "uplink"),
        (r#"reReplaceAll "\\W" "_" "süß 1""#, "s___1"),
        (r#"reReplaceAll "(?P<n>a)|[][]" "<$n$1>" "a[""#, "<aa><>"),
        (r#"reReplaceAll "a*" "-" "baac""#, "-b-c-"),
        (r#"match "a.b" "a\nb""#, "false"),
        (r#"match "(?x)a b" "ab""#, "true"),
        ("($value | toTime).UTC.UnixMilli", "1700000000500"),
        (
            r#"(toTime $value).Format "Mon Jan _2 3:04PM, Month 2006-01-02T15:04:05.999Z07:00""#,
            "Tue Nov 14 10:13PM, Month 2023-11-14T22:13:20.5Z",
        ),
        (r#"$t := toTime $value }}{{ print ($t.Add (toDuration -3600.5)).Unix $t.Year"#, "1699996400 2023"),
        (
            "with toTime $value }}{{ (.AddDate 0 2 -14).Truncate (toDuration 3600) }}{{ end",
            "2023-12-31 22:00:00 +0000 UTC",
        ),
        ("((toTime 90).Sub (toTime 0)).Minutes", "1.5"),
        ("(toDuration 0.00025).Microseconds", "250"),
        ("$labels.Hour", ""),
    ] {
        assert_eq!(expand(&format!("{{{{ {text} }}}}"), 1_700_000_000.5), expected, "{text}");
    }
}
