//! Implements two parts of `scripts/bench`. The stall experiment compares the latencies that loadgen and redis-benchmark report for a
//! server that stalls. The other part regenerates the tables in docs/benchmarks.md from the figures that bench-results/shown.toml selects.
//! The comparisons between servers are implemented in scripts/benchmarks.

mod stall;

use crate::peers::record::{Environment, OutputOptions, load, page};
use std::path::{Path, PathBuf};

/// The name of the stall experiment.
const STALL: &str = "stall";

/// Command-line options.
#[derive(clap::Args, Debug)]
pub(crate) struct Options {
    /// The directory with the binaries
    #[arg(long, default_value = "target/release")]
    programs: PathBuf,
    /// Replace the previous run in bench-results and update docs/benchmarks.md
    #[arg(long)]
    record: bool,
    /// Only regenerate the tables in docs/benchmarks.md from the recorded runs
    #[arg(long)]
    renew: bool,
}

/// Runs the stall experiment and saves its chart, or with `--renew` only regenerates the tables in docs/benchmarks.md.
pub(crate) fn run(root: &Path, options: &Options) -> Result<(), String> {
    if options.renew {
        return page::renew(root);
    }
    let before = load();
    let output = OutputOptions { save: None, record: options.record };
    output.busy()?.iter().for_each(|busy| println!("{busy}"));
    let results = stall::measure(&root.join(&options.programs).join("loadgen"))?;
    let environment = Environment::gather(root, &before, "scripts/bench --only stall");
    println!("{}\n{}\n", results.text, environment.line());
    let Some(folder) = output.folder(root, STALL) else { return Ok(()) };
    let alt = "Response times: the expected curve and loadgen climb to 200 ms beyond p90, while redis-benchmark stays low";
    let files = [
        (
            "README.md",
            format!("# {STALL}\n\n{}\n![{alt}](stall.svg)\n\n{}\n", results.text, environment.line()),
        ),
        ("stall.svg", results.picture),
        ("result.json", format!("{:#}\n", results.json)),
    ];
    output.keep(root, &folder, &files)
}
