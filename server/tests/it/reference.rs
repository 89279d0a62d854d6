//! Checks that the pages on the command line and on roles match the program.

use clap::{Command, CommandFactory};
use server::args::Cli;

fn page(name: &str) -> String {
    std::fs::read_to_string(format!("{}/../docs/reference/{name}", env!("CARGO_MANIFEST_DIR"))).unwrap()
}

/// Returns a table row for each leaf subcommand of `command`.
fn rows(command: &Command, name: &str) -> String {
    if command.has_subcommands() {
        return command
            .get_subcommands()
            .map(|sub| rows(sub, &format!("{name} {}", sub.get_name())))
            .collect();
    }
    let mut command = command.clone();
    command.build();
    let values: String = command.get_positionals().map(|value| format!(" {value}")).collect();
    let is_setting =
        |flag: &str| name == "sarsen server" && server::config::entries().any(|line| line.flag == flag);
    let flags = command.get_arguments().filter_map(|flag| flag.get_long());
    let flags = flags.filter(|flag| !["url", "help"].contains(flag) && !is_setting(flag));
    let flags: String = flags.map(|flag| format!("`--{flag}` ")).collect();
    format!("| `{name}{values}` | {flags}| {} |\n", command.get_about().unwrap_or_default())
}

#[test]
fn the_page_of_the_command_line_is_its_help() {
    let table = format!("|---|\n{}", rows(&Cli::command(), "sarsen"));
    assert!(page("cli.md").ends_with(&table), "the table of docs/reference/cli.md must be:\n{table}");
}

#[test]
fn the_table_of_roles_lists_every_route() {
    let page = page("../operate/security.md");
    let (_, table) = page.split_once("| GET | other methods |").unwrap();
    let rows = table.lines().skip(2).take_while(|row| row.starts_with('|'));
    let mut listed: Vec<&str> =
        rows.flat_map(|row| row.split('|').nth(3).unwrap().split('`').skip(1).step_by(2)).collect();
    let mut routes: Vec<&str> = server::http::routes().iter().map(|route| route.0).collect();
    listed.sort_unstable();
    routes.sort_unstable();
    assert_eq!(listed, routes);
}
