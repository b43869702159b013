//! The shared parts of all command lines: the layout of the help, the notation of sizes, and generated
//! documentation, which consists of Markdown tables for the manual, man pages and shell completions.
//!
//! All output is generated from the clap definitions that the program parses its options with, so it cannot get out of
//! date. Each program has a hidden subcommand that generates the output: `manual` prints Markdown, and `manual DIR`
//! writes man pages and completions.

mod help;
mod markdown;
pub mod sizes;

pub use help::{Help, Page};

use clap::Command;
use clap_complete::Shell;
use std::ffi::OsString;
use std::io::{self, Write as _};
use std::path::Path;

/// Runs the `manual` subcommand if the command line contains it, with the layout of `help`. Returns `None` for any other command line.
/// The subcommand fails if `help` has an invalid example or names an unknown option.
pub fn answer(command: &Command, help: &Help) -> Option<io::Result<()>> {
    let args: Vec<OsString> = std::env::args_os().skip(1).collect();
    let arranged = || help.check(command).map(|()| help.arrange(command.clone())).map_err(io::Error::other);
    match &args[..] {
        [word] if word == "manual" => {
            Some(arranged().and_then(|command| io::stdout().write_all(markdown::render(command).as_bytes())))
        }
        [word, directory] if word == "manual" && !directory.as_encoded_bytes().starts_with(b"-") => {
            Some(arranged().and_then(|command| write(&command, Path::new(directory))))
        }
        _ => None,
    }
}

/// Writes man pages and completions under `share`, using the layout of /usr/share.
fn write(command: &Command, share: &Path) -> io::Result<()> {
    let name = command.get_name().to_owned();
    let pages = share.join("man/man1");
    std::fs::create_dir_all(&pages)?;
    clap_mangen::generate_to(command.clone(), pages)?;
    for (shell, file) in [
        (Shell::Bash, format!("bash-completion/completions/{name}")),
        (Shell::Fish, format!("fish/vendor_completions.d/{name}.fish")),
        (Shell::Zsh, format!("zsh/vendor-completions/_{name}")),
    ] {
        let mut text = Vec::new();
        clap_complete::generate(shell, &mut command.clone(), &name, &mut text);
        let file = share.join(file);
        std::fs::create_dir_all(file.parent().unwrap_or(share))?;
        std::fs::write(file, text)?;
    }
    Ok(())
}
