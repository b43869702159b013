//! `scripts/flamegraph`: profiles a server under load. It produces a flame graph, a table of the most expensive symbols, and a table of CPU
//! time by group (such as parsing, allocation or sending).
//!
//! Link-time optimization inlines most functions, so stacks that are based only on frame pointers show few functions.
//! Each address is therefore expanded into its inlined functions with addr2line. This makes the parser visible, for
//! example, although it has no stack frame of its own.

mod drawing;
mod group;
mod segment;
mod stack;

use crate::peers::comparison::cell::{Cell, Operation, Size};
use crate::peers::comparison::client::{ClientKind, Clients, require_file};
use crate::peers::process::{output, require, split_cores};
use crate::peers::record::{Columns, Environment, OutputOptions, Table, load, write_all};
use crate::peers::server::{Kind, Server};
use clap::{Args, ValueEnum};
use group::Group;
use stack::Stacks;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

/// The sampling frequency in Hz. It is a prime, so that sampling does not synchronize with timers.
const SAMPLE_HZ: &str = "1999";
/// The client runs this many seconds longer than `perf` does, so that the server is under load for the whole profile.
const SPARE_SECONDS: u64 = 3;
/// The number of symbols in the table.
const SYMBOLS: usize = 25;
/// A profile with fewer samples is rejected as meaningless.
const SAMPLES_MIN: u64 = 100;

/// The systems that can be profiled.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum System {
    /// dht on one core
    Dht,
}

/// Command-line options.
#[derive(Args, Debug)]
pub(crate) struct Options {
    /// The system to profile
    #[arg(value_enum)]
    system: System,
    /// Number of connections
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u16).range(1..=10_000))]
    connections: u16,
    /// Requests in flight per connection
    #[arg(long, default_value_t = 16, value_parser = clap::value_parser!(u16).range(1..=1024))]
    pipeline: u16,
    /// Seconds to sample
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u16).range(1..=600))]
    seconds: u16,
    /// The operation to send
    #[arg(long, value_enum, default_value = "get")]
    what: Operation,
    /// Use 1000-byte values instead of 3-byte values
    #[arg(long)]
    large: bool,
    /// The client that generates the load
    #[arg(long, value_enum, default_value = "loadgen")]
    by: ClientKind,
    /// The directory of the minimal client, for --by lg
    #[arg(long, value_name = "DIR")]
    bare: Option<PathBuf>,
    /// The server binary to profile instead of the profiling build
    #[arg(long, value_name = "FILE")]
    program: Option<PathBuf>,
    /// The loadgen binary to run instead of the profiling build
    #[arg(long, value_name = "FILE")]
    loadgen: Option<PathBuf>,
    #[command(flatten)]
    output: OutputOptions,
}

/// Samples the server's stacks under load, then prints the tables and writes the flame graph.
///
/// # Errors
/// Fails if a required program is missing or too few samples were taken.
pub(crate) fn run(root: &Path, options: &Options) -> Result<(), String> {
    let System::Dht = options.system;
    require("perf", "linux-perf")?;
    require("addr2line", "binutils")?;
    let built = root.join("target/profiling/profiling");
    let program = options.program.clone().unwrap_or_else(|| built.join("dht"));
    require_file(&program)?;
    let cell = Cell {
        operation: options.what,
        size: if options.large { Size::Kilobyte } else { Size::Small },
        connections: usize::from(options.connections),
        pipeline: usize::from(options.pipeline),
    };
    let (load_before, busy) = (load(), options.output.busy()?);
    let (core, core_note) = split_cores()?;
    let loadgen = options.loadgen.clone().unwrap_or_else(|| built.join("loadgen"));
    let seconds = u64::from(options.seconds) + SPARE_SECONDS;
    let clients = Clients { bare: options.bare.clone(), ..Clients::new(root, Some(&loadgen), seconds) };
    clients.require(options.by)?;
    let scratch = root.join("report/flamegraph");
    write_all(&scratch, &[])?;
    let server = Server::start(Kind::Dht, &program, &core, &[])?;
    let data = scratch.join("perf.data");
    profile(&server, &clients, options, &cell, &data)?;
    let stacks = Stacks::read(&data, &program)?;
    let sample_count = stacks.samples();
    if sample_count < SAMPLES_MIN {
        return Err(format!("Only {sample_count} samples were taken: the server was nearly idle."));
    }
    let environment = Environment::gather(root, &load_before, "scripts/flamegraph");
    let name = format!("dht-flamegraph-{}", cell.to_string().replace('/', "-"));
    let folder = options.output.folder(root, &name).unwrap_or(scratch);
    let tables = report(&stacks, &cell, options.by, &core_note, busy.as_deref());
    println!("{tables}");
    let files = [
        ("README.md", format!("{tables}\n{}\n", environment.line())),
        ("stacks.folded", stacks.folded()),
        ("flame.svg", drawing::svg(&stacks, &format!("dht, {cell}, {sample_count} samples"))),
    ];
    options.output.keep(root, &folder, &files)
}

/// Draws a flame graph from folded stacks.
pub(crate) fn drawn(folded: &str, title: &str) -> String {
    drawing::svg(&Stacks::from_folded(folded), title)
}

/// The `perf` arguments that produce the input for [`folded`].
pub(crate) const SCRIPT: [&str; 4] = stack::SCRIPT;

/// Converts `perf script` output, possibly from another machine, into folded stacks. Also returns each group's share of
/// the samples.
pub(crate) fn folded(printed: &str, program: &Path) -> Result<(String, Vec<(String, f64)>), String> {
    let stacks = Stacks::printed(printed, program)?;
    let mut groups: BTreeMap<Group, u64> = BTreeMap::new();
    for (frames, samples) in stacks.iter() {
        *groups.entry(Group::of(frames)).or_default() += samples;
    }
    let share =
        |(group, samples): (Group, u64)| (group.to_string(), samples as f64 / stacks.samples() as f64);
    Ok((stacks.folded(), groups.into_iter().map(share).collect()))
}

/// Runs the client, and samples the server's stacks once the warm-up is over.
fn profile(
    server: &Server,
    clients: &Clients,
    options: &Options,
    cell: &Cell,
    data: &Path,
) -> Result<(), String> {
    let before_counting = clients.expected_time(cell) - clients.duration;
    std::thread::scope(|scope| {
        let client = scope.spawn(|| clients.run(options.by, server, cell));
        let begin = Instant::now() + before_counting;
        while Instant::now() < begin && !client.is_finished() {
            std::thread::sleep(Duration::from_millis(10));
        }
        let recorded = if client.is_finished() {
            Ok(())
        } else {
            record_samples(server.process.pid(), options.seconds, data)
        };
        let sample = client.join().map_err(|_| "the client failed".to_owned())??;
        println!("{cell} by {}: {:.0}/s while profiling", options.by, sample.rate);
        recorded
    })
}

fn record_samples(pid: u32, seconds: u16, data: &Path) -> Result<(), String> {
    let mut command = Command::new("perf");
    command.args(["record", "-q", "-e", "cpu-clock", "-F", SAMPLE_HZ, "-g", "-o"]).arg(data);
    command.args(["-p", &pid.to_string(), "--", "sleep", &seconds.to_string()]);
    let advice = "perf failed; run as root, or after `sysctl kernel.perf_event_paranoid=1`";
    output(&mut command).map(drop).map_err(|why| format!("{advice}: {why}"))
}

/// Formats the tables with an explanation.
fn report(stacks: &Stacks, cell: &Cell, by: ClientKind, core_note: &str, busy: Option<&str>) -> String {
    let mut groups: BTreeMap<Group, u64> = BTreeMap::new();
    let mut symbols: BTreeMap<(&str, Group), u64> = BTreeMap::new();
    for (frames, samples) in stacks.iter() {
        let group = Group::of(frames);
        *groups.entry(group).or_default() += samples;
        let own = frames.last().map_or("nothing", String::as_str);
        *symbols.entry((own, group)).or_default() += samples;
    }
    let mut groups: Vec<(Group, u64)> = groups.into_iter().collect();
    groups.sort_by_key(|(_, samples)| Reverse(*samples));
    let mut symbols: Vec<((&str, Group), u64)> = symbols.into_iter().collect();
    symbols.sort_by_key(|(_, samples)| Reverse(*samples));
    symbols.truncate(SYMBOLS);
    let percent = |samples: u64| format!("{:.1} %", samples as f64 * 100.0 / stacks.samples() as f64);
    let group_columns: Columns<'_, (Group, u64)> =
        &[("group", &|(group, _)| group.to_string()), ("share", &|(_, samples)| percent(*samples))];
    let symbol_columns: Columns<'_, ((&str, Group), u64)> = &[
        ("symbol (self time)", &|((symbol, _), _)| format!("`{}`", symbol.replace('|', "\\|"))),
        ("group", &|((_, group), _)| group.to_string()),
        ("share", &|(_, samples)| percent(*samples)),
    ];
    format!(
        "# Where the time goes: {cell}\n\ndht on one core, with load from {by}. {} samples of kernel and user time at \
         {SAMPLE_HZ} Hz. {core_note}. Open `flame.svg` in a browser and hover over a frame to see its name and share. \
         `stacks.folded` has the stacks in the format that flame graph tools read.{}\n\n{}\n{}",
        stacks.samples(),
        busy.map(|busy| format!(" {busy}")).unwrap_or_default(),
        Table::of(&groups, group_columns),
        Table::of(&symbols, symbol_columns)
    )
}
