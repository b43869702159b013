//! Decides whether the [rules](crate::acl) of a user allow a request. As in Redis, a user has one or more sets of rules, called
//! *selectors*. A request is allowed if any one selector allows all of it.

use crate::acl::denial::{Denial, Reason};
use crate::acl::selector::{KeyAccess, Selector};
use crate::acl::user::User;
use crate::commands::describe::{categories, usage};
use crate::commands::row::{Command, NO_AUTH, PUBSUB};
use crate::commands::sort::options::first_pattern_option;
use crate::commands::table::COMMANDS;
use crate::protocol::errors::Result;

/// Checks a request that has the right arity. `command` is the request's row in the command table, or the subcommand's row if the request
/// has a subcommand.
pub fn check(user: &User, command: &Command, words: &[&[u8]]) -> core::result::Result<(), Denial> {
    let mut furthest = (Reason::Command, 0);
    for selector in user.selectors() {
        let Some(obstacle) = first_obstacle(selector, command, words) else { return Ok(()) };
        furthest = furthest.max(obstacle);
    }
    let (reason, position) = furthest;
    let object = if reason == Reason::Command { command.name.as_bytes() } else { words[position] };
    Err(Denial::new(reason, object, user.name.as_bytes()))
}

/// Checks the options BY and GET of SORT. The keys that these options read depend on the sorted elements and cannot be checked in advance,
/// so the user must be allowed to read all keys.
pub fn check_sort_patterns(user: &User, command: &Command, words: &[&[u8]]) -> Result {
    if matches!(command.name, "sort" | "sort_ro")
        && let Some(option) = first_pattern_option(words)
        && !allows_on_all_keys(user, command, words)
    {
        return Err(format!("ERR {option} option of SORT denied due to insufficient ACL permissions.").into());
    }
    Ok(())
}

/// Whether the user has a selector that both allows the request and grants read access to all keys.
pub fn allows_on_all_keys(user: &User, command: &Command, words: &[&[u8]]) -> bool {
    user.selectors()
        .any(|selector| selector.may_read_all_keys() && first_obstacle(selector, command, words).is_none())
}

/// Returns the kind and the position of the first word that a selector does not allow.
fn first_obstacle(selector: &Selector, command: &Command, words: &[&[u8]]) -> Option<(Reason, usize)> {
    let allowed = selector.allowed_commands.get_or_init(|| {
        COMMANDS.iter().map(|row| row.has(NO_AUTH) || allows_command(selector, row, None)).collect()
    });
    if !allowed[usize::from(command.id)] && !allows_command(selector, command, words.get(1).copied()) {
        return Some((Reason::Command, 0));
    }
    if command.has(PUBSUB) {
        return forbidden_channel(selector, command, words).map(|position| (Reason::Channel, position));
    }
    if selector.has_all_keys {
        return None;
    }
    command.keys.iter().find_map(|spec| {
        let needed = needed_access(usage(command, spec, words));
        let forbidden = spec.positions(words).find(|position| !selector.allows_key(words[*position], needed));
        Some((Reason::Key, forbidden?))
    })
}

fn allows_command(selector: &Selector, command: &Command, first_argument: Option<&[u8]>) -> bool {
    let matches = |name: &[u8], row: &Command| match (name, name.strip_prefix(row.name.as_bytes())) {
        ([b'@', wanted @ ..], _) => categories(row).any(|category| category.as_bytes() == wanted),
        (_, Some([])) => true,
        (_, Some([b'|', argument @ ..])) => {
            first_argument.is_some_and(|given| given.eq_ignore_ascii_case(argument))
        }
        _ => false,
    };
    // A rule for a command also covers its subcommands.
    let parent = (command.parent != command.id).then(|| &COMMANDS[usize::from(command.parent)]);
    let deciding = selector.command_rules.iter().rfind(|rule| {
        matches(&rule.name, command) || parent.is_some_and(|parent| matches(&rule.name, parent))
    });
    deciding.map_or(selector.allows_other_commands, |rule| rule.is_grant)
}

/// Returns the access that a key needs, given the flags of its key specification, such as `RW access update`.
fn needed_access(usage: &str) -> KeyAccess {
    let mut needed = KeyAccess::default();
    for flag in usage.split_ascii_whitespace() {
        needed.reads |= flag == "access";
        needed.writes |= matches!(flag, "insert" | "update" | "delete");
    }
    needed
}

fn forbidden_channel(selector: &Selector, command: &Command, words: &[&[u8]]) -> Option<usize> {
    match command.name {
        "publish" | "spublish" => (!selector.allows_channel(words[1])).then_some(1),
        "subscribe" | "ssubscribe" => (1..words.len()).find(|at| !selector.allows_channel(words[*at])),
        "psubscribe" => (1..words.len()).find(|at| !selector.allows_channel_pattern(words[*at])),
        _ => None,
    }
}
