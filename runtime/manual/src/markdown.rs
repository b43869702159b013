//! Renders a command line as Markdown, with a heading and a table for each subcommand.
//!
//! clap cannot express a conditional default, so such a default is written at the end of the help text, as in
//! `[default: 6379, or …]`. This module moves that text to the table's `default` column.

use clap::{Arg, ArgAction, Command};

const DEFAULT: &str = "[default: ";

/// Renders a program and all its visible subcommands.
pub(crate) fn render(mut command: Command) -> String {
    command.build();
    let mut text = format!("## {}\n\n{}\n", command.get_name(), sentence(&about(&command)));
    text.push_str(&sections(&command));
    text
}

/// Renders the visible subcommands, each followed by its own subcommands.
fn sections(command: &Command) -> String {
    let visible = command.get_subcommands().filter(|sub| !sub.is_hide_set() && sub.get_name() != "help");
    visible.map(|sub| section(sub) + &sections(sub)).collect()
}

fn section(command: &Command) -> String {
    let name = command.get_bin_name().unwrap_or(command.get_name());
    let mut text = format!("\n### {name}\n\n{}\n", sentence(&about(command)));
    if command.get_positionals().next().is_some() {
        let usage = command.clone().render_usage().to_string();
        text.push_str(&format!("\n```text\n{}\n```\n", usage.trim_start_matches("Usage: ")));
    }
    let shown = |arg: &&Arg| {
        !arg.is_hide_set()
            && !matches!(arg.get_action(), ArgAction::Help | ArgAction::HelpLong | ArgAction::Version)
    };
    let rows: String = command.get_arguments().filter(shown).map(row).collect();
    if !rows.is_empty() {
        text.push_str(&format!("\n| option | default | meaning |\n|---|---|---|\n{rows}"));
    }
    text
}

fn row(arg: &Arg) -> String {
    let (meaning, documented) = split_default(&help(arg));
    let defaults: Vec<_> = arg.get_default_values().iter().map(|value| value.to_string_lossy()).collect();
    let default = match documented {
        Some(documented) => documented,
        None if arg.get_action().takes_values() && !defaults.concat().is_empty() => code(&defaults.join(" ")),
        None => String::new(),
    };
    let cells = [code(&name(arg)), default, sentence(&meaning) + &values(arg)];
    format!("| {} |\n", cells.map(|text| cell(&text)).join(" | "))
}

/// Returns the argument's syntax, such as `-c, --connections <COUNT>` or `<FILE>`.
fn name(arg: &Arg) -> String {
    let short = arg.get_short().map(|letter| format!("-{letter}, ")).unwrap_or_default();
    // clap's `Display` omits the short name if there is a long one.
    let syntax = arg.to_string();
    if arg.get_long().is_some() { short + &syntax } else { syntax }
}

/// Lists the argument's possible values with their descriptions.
fn values(arg: &Arg) -> String {
    let is_listed = arg.get_action().takes_values() && !arg.is_hide_possible_values_set();
    let values = if is_listed { arg.get_possible_values() } else { Vec::new() };
    let each = values.iter().filter(|value| !value.is_hide_set()).map(|value| match value.get_help() {
        Some(help) => format!("{}: {help}", code(value.get_name())),
        None => code(value.get_name()),
    });
    let each: Vec<String> = each.collect();
    if each.is_empty() { String::new() } else { format!(" One of {}.", each.join("; ")) }
}

/// Splits a help text into the description and the trailing `[default: …]` value.
fn split_default(help: &str) -> (String, Option<String>) {
    match help.split_once(DEFAULT) {
        Some((meaning, documented)) => {
            (meaning.trim_end().to_owned(), Some(documented.trim_end_matches(['.', ']']).to_owned()))
        }
        None => (help.to_owned(), None),
    }
}

fn help(arg: &Arg) -> String {
    one_line(arg.get_long_help().or(arg.get_help()))
}

fn about(command: &Command) -> String {
    one_line(command.get_long_about().or(command.get_about()))
}

fn one_line(text: Option<&clap::builder::StyledStr>) -> String {
    text.map(ToString::to_string).unwrap_or_default().split_whitespace().collect::<Vec<_>>().join(" ")
}

fn sentence(text: &str) -> String {
    if text.is_empty() || text.ends_with(['.', '?', '!']) { text.to_owned() } else { format!("{text}.") }
}

fn code(text: &str) -> String {
    format!("`{text}`")
}

/// Escapes text for a table cell, where `|` would end the cell and `<` outside code would start an HTML tag.
fn cell(text: &str) -> String {
    let parts = text.split('`').enumerate();
    let escaped =
        parts.map(|(at, part)| if at % 2 == 0 { part.replace('<', "&lt;") } else { part.to_owned() });
    escaped.collect::<Vec<_>>().join("`").replace('|', "\\|")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(arg: Arg, expected: &str) {
        let command = Command::new("tally").subcommand(Command::new("serve").about("Count").arg(arg));
        let text = render(command);
        assert_eq!(text.lines().last(), Some(expected), "{text}");
    }

    #[test]
    fn an_option_is_rendered_as_a_table_row() {
        let port = Arg::new("port").long("port").short('p').value_name("PORT");
        check(
            port.clone().help("Where it listens").default_value("1"),
            "| `-p, --port <PORT>` | `1` | Where it listens. |",
        );
        check(port.help("Where [default: 1, or 2]"), "| `-p, --port <PORT>` | 1, or 2 | Where. |");
        let chosen = Arg::new("is").long("is").value_parser(["yes", "no"]).value_name("yes|no");
        check(chosen.help("a < b"), "| `--is <yes\\|no>` |  | a &lt; b. One of `yes`; `no`. |");
        let flag = Arg::new("all").long("all").action(ArgAction::SetTrue);
        check(flag.help("All."), "| `--all` |  | All. |");
    }
}
