//! The boundaries inside `server`, and between it and `database`.

use super::File;

/// Names that HTTP handlers must not use, because they reach the data only through `database`.
const BEHIND_DATABASE: [&str; 5] = ["Engine", "Sink", "Source", "SeriesSet", "storage"];

/// The parts of `server/src` that may use `App`. The other modules are components of `App`, and must not depend on it.
const APP_USERS: [&str; 3] = ["app.rs", "http/", "node/"];

/// Crates that would bring HTTP into `database`.
const HTTP: [&str; 3] = ["axum", "hyper", "http"];

/// Returns the violations in one file.
pub fn check(file: &File) -> Vec<String> {
    let in_server = file.path.strip_prefix("server/src/");
    let (forbidden, rule): (&[&str], _) = match in_server {
        Some(path) if path.starts_with("http/") => {
            (&BEHIND_DATABASE, "handlers reach the data through `database`")
        }
        Some(path) if !APP_USERS.iter().any(|user| path.starts_with(user)) => {
            (&["App"], "pass in the parts of it that are needed")
        }
        _ if file.path == "database/Cargo.toml" => (&HTTP, "`database` has no HTTP"),
        _ => return Vec::new(),
    };
    let mut problems = vec![];
    for (number, line) in
        (1..).zip(file.text.lines()).filter(|(_, line)| !line.trim_start().starts_with("//"))
    {
        let is_used = |name: &&&str| match **name {
            "storage" => line.contains("storage::"),
            name => super::text::has_word(line, name) && !line.contains("base64::"),
        };
        problems.extend(
            forbidden
                .iter()
                .filter(is_used)
                .map(|name| format!("{}:{number}: uses `{name}`; {rule}", file.path)),
        );
    }
    problems
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn crossed_boundaries_are_found() {
        for (path, text, count) in [
            ("server/src/http/query.rs", "fn f(source: &dyn Source, engine: &storage::Engine)", 3),
            ("server/src/http/push.rs", "use base64::Engine;\n// A Sink", 0),
            ("server/src/node/open.rs", "fn f(app: &App) -> storage::Engine", 0),
            ("server/src/security/mod.rs", "use crate::app::App;", 1),
            ("database/Cargo.toml", "axum.workspace = true", 1),
        ] {
            assert_eq!(check(&File { path: path.into(), text: text.into() }).len(), count, "{path}");
        }
    }
}
