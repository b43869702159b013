//! Arranges the help of a program: `-h` shows the common options and examples, and `--help` shows all options under headings.
//!
//! The option structs hold only the descriptions, because several commands share them. Each program has one [`Help`], which decides
//! what is important in which command. It is applied only when help or documentation is requested, so it cannot affect parsing.

use clap::error::ErrorKind;
use clap::{Arg, Command};
use std::ffi::OsString;

/// A heading, and the names of its options in the order of their importance. In such a list, spaces separate the names, and
/// `tls-*` stands for all names with that prefix.
type Heading = (&'static str, &'static str);

/// The headings of the options that several programs have. They follow a command's own headings.
const SHARED_HEADINGS: &[Heading] = &[
    (
        "Access",
        "auth-file read-token-file insecure-open host-name max-failed-logins max-connections-per-address",
    ),
    ("TLS", "tls tls-cert tls-key tls-port tls-* max-tls-handshakes"),
    ("Process", "config data cores log-level log-format drain-timeout tcp-keepalive spin-us"),
];
const OTHER_HEADING: &str = "Other options";
/// The only options that `-h` omits for a command without a [`Page`].
const RARE: &str = "tls-*";
const EXAMPLES_MAX: usize = 3;
/// The display order of the first global option. Subcommands inherit such options, and list their own options first.
const GLOBAL_ORDER: usize = 500;

/// The layout of a program's help.
#[derive(Clone, Copy, Debug, Default)]
pub struct Help {
    /// Command lines whose arguments contain no spaces. A command shows the first three that begin with its name.
    pub examples: &'static [&'static str],
    /// The layouts of the commands that have too many options for `-h`.
    pub pages: &'static [Page],
    /// Additions to the descriptions of shared options. Each has subcommands, the name of an option, and the text to append.
    pub notes: &'static [(&'static str, &'static str, &'static str)],
}

/// The layout of subcommands that have similar options.
#[derive(Debug)]
pub struct Page {
    /// The names of the subcommands, separated by spaces.
    pub commands: &'static str,
    /// The options that `-h` shows, and with which `--help` begins.
    pub common: &'static str,
    /// The headings of the remaining options. An option belongs to the first heading that lists it.
    pub headings: &'static [Heading],
}

impl Help {
    /// If `error` is clap's request to print help for the command line `words`, returns that request with the arranged help.
    /// Returns any other error unchanged.
    #[must_use]
    pub fn improve(&self, error: clap::Error, program: &Command, words: &[OsString]) -> clap::Error {
        let is_short = match error.kind() {
            ErrorKind::DisplayHelp => {
                words.iter().find(|word| *word == "-h" || *word == "--help").is_some_and(|word| word == "-h")
            }
            ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => true,
            _ => return error,
        };
        let mut program = self.arrange(program.clone());
        if is_short {
            program = mut_all_args(program, |arg| arg.hide_env(true));
        }
        program.try_get_matches_from(words).err().unwrap_or(error)
    }

    /// Returns `program` with headings, summaries and examples in all its commands.
    pub(crate) fn arrange(&self, program: Command) -> Command {
        let name = program.get_name().to_owned();
        self.arrange_command(program, &name)
    }

    /// `path` is the name of the command with those of its parents, such as `dht cluster status`.
    fn arrange_command(&self, mut command: Command, path: &str) -> Command {
        let name = path.split_once(' ').map_or("", |(_, name)| name);
        let page = self.pages.iter().find(|page| position(page.commands, name).is_some());
        let mut options: Vec<_> = command
            .get_arguments()
            .filter_map(|arg| Some((place(page, arg.get_long()?), arg.get_id().clone())))
            .collect();
        options.sort_by_key(|(place, _)| *place);
        // Clap orders the headings by their first options, and `mut_arg` moves an option to the end.
        for (order, (place, id)) in options.into_iter().enumerate() {
            command = command.mut_arg(id, |arg| {
                let order = if arg.is_global_set() { GLOBAL_ORDER + order } else { order };
                arg.display_order(order).help_heading(place.heading).hide_short_help(place.heading.is_some())
            });
        }
        let command = command.mut_args(|arg| self.describe(arg, name));
        self.with_examples(command, path).mut_subcommands(|sub| {
            let path = format!("{path} {}", sub.get_name());
            self.arrange_command(sub, &path)
        })
    }

    /// Gives an argument of the subcommand `name` its whole description for `--help`, and a summary for `-h`.
    fn describe(&self, arg: Arg, name: &str) -> Arg {
        let Some(mut text) = arg.get_long_help().or(arg.get_help()).map(ToString::to_string) else {
            return arg;
        };
        for (commands, option, note) in self.notes {
            if position(commands, name).is_some() && arg.get_long() == Some(option) {
                text.push_str(note);
            }
        }
        arg.help(summary(&text)).long_help(text)
    }

    fn with_examples(&self, command: Command, path: &str) -> Command {
        let is_own = |line: &&&str| format!("{line} ").starts_with(&format!("{path} "));
        let lines: Vec<&str> = self.examples.iter().filter(is_own).take(EXAMPLES_MAX).copied().collect();
        if lines.is_empty() {
            return command;
        }
        let header = *command.get_styles().get_header();
        let before = command
            .get_after_help()
            .map_or(String::new(), |text| format!("{}\n\n", text.to_string().trim_end()));
        command.after_help(format!("{before}{header}Examples:{header:#}\n  {}", lines.join("\n  ")))
    }

    /// Checks that `program` accepts each example, and has each option that is named here.
    pub(crate) fn check(&self, program: &Command) -> Result<(), String> {
        let mut parser = mut_all_args(program.clone(), |arg| arg.env(None));
        for line in self.examples {
            let parsed = parser.try_get_matches_from_mut(line.split(' '));
            parsed.map_err(|error| format!("the example `{line}` is invalid: {error}"))?;
        }
        let in_pages = self.pages.iter().flat_map(|page| {
            let lists = page.headings.iter().map(|(_, names)| *names).chain([page.common]);
            lists.map(|names| (page.commands, names))
        });
        for (commands, names) in
            in_pages.chain(self.notes.iter().map(|(commands, name, _)| (*commands, *name)))
        {
            let subcommands = commands.split(' ').filter_map(|name| program.find_subcommand(name));
            let known: Vec<&str> =
                subcommands.flat_map(Command::get_arguments).filter_map(Arg::get_long).collect();
            let is_unknown = |name: &&str| known.iter().all(|long| position(name, long).is_none());
            if let Some(name) = names.split_whitespace().find(is_unknown) {
                return Err(format!("the help of `{commands}` lists --{name}, which does not exist"));
            }
        }
        Ok(())
    }
}

/// The place of an option in the help. Places are ordered from top to bottom.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    section: usize,
    position: usize,
    /// `None` for a common option.
    heading: Option<&'static str>,
}

fn place(page: Option<&Page>, option: &str) -> Place {
    let common = match page {
        Some(page) => position(page.common, option),
        None => position(RARE, option).is_none().then_some(0),
    };
    if let Some(position) = common {
        return Place { section: 0, position, heading: None };
    }
    let headings = page.iter().flat_map(|page| page.headings).chain(SHARED_HEADINGS);
    let found = headings.zip(1..).find_map(|((heading, names), section)| {
        Some(Place { section, position: position(names, option)?, heading: Some(heading) })
    });
    found.unwrap_or(Place { section: usize::MAX, position: 0, heading: Some(OTHER_HEADING) })
}

/// Returns the index of the first entry of `list` that matches `name`.
fn position(list: &str, name: &str) -> Option<usize> {
    list.split_whitespace()
        .position(|entry| entry.strip_suffix('*').map_or(entry == name, |prefix| name.starts_with(prefix)))
}

/// Returns the first sentence of a description, followed by its `[default: …]` if it has one.
fn summary(text: &str) -> String {
    let (meaning, default) = text.split_at(text.find(" [default: ").unwrap_or(text.len()));
    let end = [". ", ".\n"].iter().filter_map(|stop| meaning.find(stop)).min();
    format!("{}{default}", meaning[..end.unwrap_or(meaning.len())].trim_end_matches('.'))
}

fn mut_all_args(command: Command, change: fn(Arg) -> Arg) -> Command {
    command.mut_args(change).mut_subcommands(|sub| mut_all_args(sub, change))
}

#[cfg(test)]
mod tests {
    use super::*;

    const HELP: Help = Help {
        examples: &["tally serve --port 1"],
        pages: &[Page { commands: "serve", common: "port data", headings: &[("Limits", "max-*")] }],
        notes: &[("serve", "data", ". It holds the counters")],
    };

    fn program() -> Command {
        let option = |name: &'static str| Arg::new(name).long(name).help("First. Second");
        let options = ["new", "tls-ca", "data", "max-keys", "port"].map(option);
        Command::new("tally")
            .subcommand(Command::new("serve").args(options).mut_arg("port", |arg| arg.env("TALLY_PORT")))
    }

    /// Returns the help of `tally serve` as one line.
    fn shown(flag: &str) -> String {
        let words = ["tally", "serve", flag].map(OsString::from);
        let error = program().try_get_matches_from(&words).unwrap_err();
        HELP.improve(error, &program(), &words).to_string().split_whitespace().collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn short_help_has_summaries_of_the_common_options() {
        assert_eq!(
            shown("-h"),
            "Usage: tally serve [OPTIONS] Options: --port <port> First --data <data> First \
             -h, --help Print help (see more with '--help') Examples: tally serve --port 1"
        );
    }

    #[test]
    fn long_help_has_all_options_under_headings() {
        assert_eq!(
            shown("--help"),
            "Usage: tally serve [OPTIONS] Options: --port <port> First. Second [env: TALLY_PORT=] \
             --data <data> First. Second. It holds the counters -h, --help Print help (see a summary with '-h') \
             Limits: --max-keys <max-keys> First. Second TLS: --tls-ca <tls-ca> First. Second \
             Other options: --new <new> First. Second Examples: tally serve --port 1"
        );
    }

    #[test]
    fn summary_keeps_the_default() {
        assert_eq!(
            summary("Port of 127.0.0.1. More [default: 1. Or 2]"),
            "Port of 127.0.0.1 [default: 1. Or 2]"
        );
    }

    #[test]
    fn check_finds_invalid_examples_and_unknown_options() {
        assert_eq!(HELP.check(&program()), Ok(()));
        let example = Help { examples: &["tally serve --prot 1"], ..HELP };
        assert!(example.check(&program()).unwrap_err().contains("--prot"));
        let page = Help { pages: &[Page { commands: "serve", common: "port min-*", headings: &[] }], ..HELP };
        assert!(page.check(&program()).unwrap_err().contains("--min-*"));
    }
}
