//! Development tasks for this repository.
//!
//! `tidy` checks the rules of the source tree, `test` runs the parts of the test suite, and `new-system` generates a
//! small service crate to start from. `scripts/test` cannot start until this crate is built, so the crate must stay small and
//! must not depend on any other crate of the workspace. Benchmarks are in `scripts/benchmarks`.

#![forbid(unsafe_code)]

mod new_system;
mod parts;
mod tidy;

use clap::{Parser, Subcommand};
use std::process::ExitCode;
use workspace_features as _; // It only selects the features of other crates.

#[derive(Parser)]
#[command(name = "xtask", about = "Development tasks for the Ringwise repository")]
struct Cli {
    #[command(subcommand)]
    task: Task,
}

#[derive(Subcommand)]
enum Task {
    /// Check the source tree: imports, layers, names, unsafe code, file lengths and the paths in ARCHITECTURE.md
    Tidy,
    /// Run the parts of the test suite and print a summary
    Test {
        /// A tier or a system; see `scripts/test --help`
        #[arg(default_value = "fast")]
        which: String,
        /// Run only the parts whose name contains this text
        #[arg(long)]
        only: Option<String>,
    },
    /// The same as `test ci`
    Ci,
    /// Generate systems/NAME, a small working system to start from
    NewSystem {
        /// The system's name: lower-case letters, digits and underscores, beginning with a letter
        name: String,
    },
}

fn main() -> ExitCode {
    let root = xtask::root();
    let done = match Cli::parse().task {
        Task::Tidy => tidy::report(&root).map(|()| ExitCode::SUCCESS),
        Task::Test { which, only } => parts::run(&root, &which, only.as_deref()),
        Task::Ci => parts::run(&root, "ci", None),
        Task::NewSystem { name } => new_system::write(&root, &name).map(|report| {
            println!("{report}");
            ExitCode::SUCCESS
        }),
    };
    match done {
        Ok(status) => status,
        Err(why) => {
            eprintln!("{why}");
            ExitCode::FAILURE
        }
    }
}
