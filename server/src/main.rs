//! Entry point of the `sarsen` binary: parses the arguments and runs the server or a client subcommand.

#[path = "../../packaging/resolver.rs"]
mod resolver;

use clap::{CommandFactory, Parser};
use common::credentials::Files;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use server::args::{CheckCommand, Cli, Command, RulesCommand, ServerArgs};
use server::config::{self, Config, Sources};
use server::security::web::Web;
use server::{environment, exit, generate, help, log, node, ruler, stderr, tsdb};
use std::io;
use std::os::fd::AsFd;
use std::process::ExitCode;
use std::time::Duration;

/// The server mixes small long-lived objects with large short-lived buffers from many threads. jemalloc keeps them
/// apart and returns freed pages to the operating system.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// Overrides three jemalloc defaults: an extra page per large allocation, four arenas per CPU, and per-thread caching
/// of freed buffers up to 32 KiB. With 100,000 series the first two cost 1.5 and 0.7 MiB. A cache for at most 1 KiB
/// would save up to 0.9 MiB, but cost 2 % of the CPU time of small writes.
#[expect(
    unsafe_code,
    reason = "jemalloc reads its options from this symbol, a pointer to text that ends in NUL"
)]
#[unsafe(export_name = "_rjem_malloc_conf")]
static ALLOCATOR_OPTIONS: &[u8; 55] = b"cache_oblivious:false,narenas_ratio:1,tcache_max:16384\0";

pub(crate) fn main() -> ExitCode {
    resolver::use_built_in_sources();
    let command = match parse() {
        Ok(command) => command,
        Err(error) => return fail(&error, exit::USAGE),
    };
    if !matches!(&command, Command::Server(args) if !args.print_config) {
        exit_on_failed_print();
    }
    let outcome = match command {
        Command::Server(args) => return serve(&args),
        Command::Client(command) => {
            return cli::run(command, &server::import::SERVICES).unwrap_or_else(|error| fail(&error, 1));
        }
        Command::Rules(RulesCommand::Client(command)) => cli::rules::run(command),
        Command::Rules(RulesCommand::Check { files }) => ruler::configured::check_files(&files),
        Command::Tsdb(command) => tsdb::run(command),
        Command::Check(CheckCommand::Config { file }) => check_config(&file),
        Command::Check(CheckCommand::WebConfig { file }) => check_web_config(&file),
        Command::Generate(command) => generate::run(command),
        Command::Version => {
            print!("{}", Cli::command().render_version());
            Ok(())
        }
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => fail(&error, 1),
    }
}

fn parse() -> anyhow::Result<Command> {
    let words = Vec::from_iter(std::env::args_os().map(|word| word.to_string_lossy().into_owned()));
    if let [_, command, name] = &words[..]
        && command == "help"
        && let Some(text) = help::setting(name)
    {
        exit_on_failed_print();
        print!("{text}");
        std::process::exit(0);
    }
    match Cli::try_parse().unwrap_or_else(|error| help::add_tip(error, &words).exit()) {
        Cli { command: command @ Command::Server(_), .. } | Cli { command, profile: None } => Ok(command),
        Cli { profile: Some(name), .. } => {
            cli::profile::choose(&name)?;
            // Parse again, because the profile supplies the default for `--url`.
            Ok(Cli::parse().command)
        }
    }
}

/// Installs a panic hook that exits when `println!` fails: with code 0 on a closed pipe, as with `| head`, and else with 1.
fn exit_on_failed_print() {
    let usual = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        if let Some(text) =
            panic.payload_as_str().filter(|text| text.starts_with("failed printing to stdout"))
        {
            if has_no_reader(&io::stdout()) {
                std::process::exit(0);
            }
            stderr::print_line(&format!("error: {text}"));
            std::process::exit(1);
        }
        usual(panic);
    }));
}

/// Returns whether `output` is a pipe or socket whose other end is closed.
fn has_no_reader(output: &impl AsFd) -> bool {
    let mut polled = [PollFd::new(output, PollFlags::OUT)];
    poll(&mut polled, Some(&Timespec { tv_sec: 0, tv_nsec: 0 })).is_ok()
        && polled[0].revents().intersects(PollFlags::ERR | PollFlags::HUP)
}

/// Returns whether `error` means that the reader of `output` has gone. A connection to a server can break the same way.
fn is_closed_output(error: &anyhow::Error, output: &impl AsFd) -> bool {
    let mut causes = error.chain().filter_map(|cause| cause.downcast_ref::<io::Error>());
    causes.any(|cause| cause.kind() == io::ErrorKind::BrokenPipe) && has_no_reader(output)
}

fn fail(error: &anyhow::Error, code: u8) -> ExitCode {
    // A closed pipe (`| head`) is not a failure.
    if is_closed_output(error, &io::stdout()) {
        return ExitCode::SUCCESS;
    }
    stderr::print_line(&format!("error: {error:#}"));
    ExitCode::from(code)
}

fn serve(args: &ServerArgs) -> ExitCode {
    let sources =
        Sources { file: args.config.clone(), environment: environment::variables(), flags: args.flags() };
    let (config, ambiguity) = match Config::load_with_ambiguity(&sources) {
        Ok(loaded) => loaded,
        Err(error) => return fail(&error.into(), exit::USAGE),
    };
    if args.print_config {
        print!("{}", config.to_yaml());
        return ExitCode::SUCCESS;
    }
    if let Err(error) = server::import::refuse_foreign_directory(&config.data_dir) {
        return fail(&error, exit::USAGE);
    }
    let credentials = match node::check::files(&config) {
        Ok(credentials) => credentials,
        Err(error) => return fail(&error, exit::USAGE),
    };
    log::init(config.log_format, config.log_level);
    for (name, meant) in config::suspicious_variables(&sources.environment) {
        tracing::warn!(name, meant, "ignoring an unknown environment variable; is it misspelled?");
    }
    for warning in ambiguity.warnings.iter().chain(&node::check::warnings(&config)) {
        tracing::warn!("{warning}");
    }
    if let Err(error) = ambiguity.save(&config.data_dir) {
        return fail(
            &anyhow::Error::new(error).context(format!("writing to {}", config.data_dir.display())),
            1,
        );
    }
    environment::raise_files_max();
    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    // The deepest accepted template needs nearly 3 MiB in a debug build. Only the used part of a stack takes memory.
    runtime.thread_stack_size(8 << 20);
    // Keep idle threads alive. If the operating system refuses new threads, tasks then wait for an existing thread.
    let runtime = match runtime.enable_all().thread_keep_alive(Duration::MAX).build() {
        Ok(runtime) => runtime,
        Err(error) => return fail(&anyhow::Error::new(error).context("starting threads"), 1),
    };
    let outcome = runtime.block_on(node::run(config, sources, credentials));
    // Do not let abandoned queries delay the exit.
    runtime.shutdown_background();
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let reason = exit::reason(&error);
            tracing::error!(%reason, code = exit::code(reason), "the node is exiting");
            // Make this the last line of output, which Kubernetes shows as the container's termination reason.
            stderr::print_last_line(&format!("error: {error:#}"));
            ExitCode::from(exit::code(reason))
        }
    }
}

fn check_config(file: &std::path::Path) -> anyhow::Result<()> {
    let (config, ambiguity) =
        Config::load_with_ambiguity(&Sources { file: Some(file.into()), ..Sources::default() })?;
    node::check::files(&config)?;
    for warning in ambiguity
        .warnings
        .into_iter()
        .chain(node::check::warnings(&config))
        .chain(node::check::omissions(&config))
    {
        stderr::print_line(&format!("warning: {warning}"));
    }
    println!("{} is valid", file.display());
    Ok(())
}

fn check_web_config(file: &std::path::Path) -> anyhow::Result<()> {
    let web = Web::read(file, &mut Files::default())?;
    for warning in &web.warnings {
        stderr::print_line(&format!("warning: {warning}"));
    }
    let clients = if web.is_open() { "without" } else { "with" };
    println!("{} is valid: {}, {clients} authentication", file.display(), web.scheme());
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_broken_pipe_is_a_failure_unless_the_output_is_closed() {
        let broken = anyhow::Error::new(io::Error::from(io::ErrorKind::BrokenPipe)).context("no answer");
        let (reader, writer) = io::pipe().unwrap();
        assert!(!is_closed_output(&broken, &writer));
        drop(reader);
        assert!(is_closed_output(&broken, &writer));
        assert!(!is_closed_output(&anyhow::anyhow!("refused"), &writer));
    }
}
