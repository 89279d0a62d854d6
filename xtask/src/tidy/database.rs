//! The boundaries inside `database`.

use super::File;

/// The modules of `database`, lowest first. A module may import only itself and earlier ones.
const ORDER: [&str; 11] = [
    "error",
    "resources",
    "namespace",
    "read",
    "write",
    "lifecycle",
    "usage",
    "admin",
    "database",
    "problems",
    "lib",
];

/// Ways to get time and tasks that bypass the `Performer`.
const RUNTIME: [&str; 4] = ["tokio::time", "tokio::spawn", "spawn_blocking", "Instant::now"];

/// Returns the violations in one file.
pub fn check(file: &File) -> Vec<String> {
    let Some(path) = file.path.strip_prefix("database/src/") else { return Vec::new() };
    let own = path.split(['/', '.']).next();
    let Some(rank) = ORDER.iter().position(|module| Some(*module) == own) else {
        return vec![format!("{}: belongs to none of the modules {}", file.path, ORDER.join(", "))];
    };
    // The query log only reports, so its clock decides nothing.
    let may_use_runtime = path.starts_with("resources/query_log") || path.ends_with("tests.rs");
    let mut problems = Vec::new();
    let lines = (1..).zip(file.text.lines()).take_while(|(_, line)| *line != "mod tests {");
    for (number, line) in lines.filter(|(_, line)| !line.trim_start().starts_with("//")) {
        let mut report = |text: String| problems.push(format!("{}:{number}: {text}", file.path));
        for rest in line.split("crate::").skip(1) {
            let name = rest.split(|c: char| !c.is_alphanumeric()).next().unwrap_or_default();
            if name != "Error" && !ORDER[..=rank].contains(&name) {
                report(format!("uses `crate::{name}`; import from {}", ORDER[..=rank].join(", ")));
            }
        }
        if line.contains("super::super::") {
            report("uses `super::super`; begin the path with `crate`".to_owned());
        }
        if let Some(name) = RUNTIME.iter().find(|name| !may_use_runtime && line.contains(**name)) {
            report(format!("uses `{name}`; time and tasks come from the `Environment`"));
        }
    }
    problems
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn upward_imports_and_runtime_calls_are_found() {
        for (path, text, count) in [
            ("write/a.rs", "use crate::Error;\nuse crate::read::Reader;", 0),
            ("read/a.rs", "use crate::write::Ticket;\nuse crate::{Database};\nuse super::super::admin;", 3),
            ("read/a.rs", "tokio::time::sleep(a);\nmod tests {\ntokio::spawn(a)", 1),
            ("other.rs", "", 1),
        ] {
            let file = File { path: format!("database/src/{path}"), text: text.into() };
            assert_eq!(check(&file).len(), count, "{text}");
        }
    }
}
