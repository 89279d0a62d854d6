//! The flags of `sarsen server`, generated from the settings table.

use super::entries;
use clap::{Arg, ArgMatches, Command};

/// Settings that `--help` describes. For the others it lists only the flag and its default.
const EVERYDAY: [&str; 15] = [
    "data_dir",
    "http_listen",
    "web_config_file",
    "retention",
    "durability",
    "cluster_listen",
    "cluster_advertise",
    "join",
    "join_token",
    "zone",
    "capacity",
    "replication_factor",
    "shards",
    "log_format",
    "log_level",
];

/// Column width in the list of other flags. Two columns fit the width of the help text.
const COLUMN: usize = 48;

/// Keys and values of the flags that were given.
#[derive(Clone, Debug, Default)]
pub struct Flags(pub Vec<(&'static str, String)>);

impl clap::Args for Flags {
    fn augment_args(command: Command) -> Command {
        let flag = |line: super::Entry| {
            let (first, _) = line.doc.trim().split_once(". ").unwrap_or((line.doc.trim(), ""));
            let flag = Arg::new(line.key)
                .long(line.flag)
                // Also accept Prometheus's spelling.
                .aliases((line.key == "web_config_file").then_some("web.config.file"))
                .value_name(line.form)
                .help(format!("{} [default: {}]", first.trim_end_matches('.'), line.default))
                .hide(!EVERYDAY.contains(&line.key));
            match line.is_switch {
                true => flag.num_args(0..=1).default_missing_value("yes"),
                false => flag,
            }
        };
        command.args(entries().map(flag))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Flags::augment_args(command)
    }
}

impl clap::FromArgMatches for Flags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Flags, clap::Error> {
        let given = |line: super::Entry| Some((line.key, matches.get_one::<String>(line.key)?.clone()));
        Ok(Flags(entries().filter_map(given).collect()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Flags::from_arg_matches(matches)?;
        Ok(())
    }
}

/// Formats the flags that `--help` does not describe, with their defaults, in two columns.
pub fn others() -> String {
    let others = entries().filter(|line| !EVERYDAY.contains(&line.key));
    let shown = others.map(|line| match line.is_switch {
        true => format!("--{}", line.flag),
        false => format!("--{} {}", line.flag, line.default),
    });
    let (wide, shown): (Vec<String>, Vec<String>) = shown.partition(|flag| flag.len() >= COLUMN);
    let rows = shown.chunks(2).chain(wide.chunks(1)).map(|pair| match pair {
        [left, right] => format!("  {left:COLUMN$}{right}\n"),
        alone => format!("  {}\n", alone.concat()),
    });
    rows.collect()
}
