//! COMMAND and its subcommands, which describe the command table to clients.

use crate::commands::args::Args;
use crate::commands::bitmaps;
use crate::commands::names::CommandNames;
use crate::commands::row::{
    ADMIN, BLOCKING, Command, FAST, FLAG_NAMES, Find, INTERNAL, KeyOptions, KeySpec, NO_MANDATORY_KEYS,
    PUBSUB, READONLY, REPLICATED, WRITE,
};
use crate::commands::set_options::COMPARISONS;
use crate::commands::table::{subcommands, top_level};
use crate::protocol::errors::{Result, shown};
use crate::protocol::glob_pattern;
use crate::protocol::reply::write_field;
use smallvec::SmallVec;
use wire::resp::Writer;

/// COMMAND INFO and COMMAND DOCS ignore all names after this many, which bounds the size of the reply. The limit is higher than the number
/// of commands.
const NAMES_MAX: usize = 1024;

/// All ACL categories, in the order in which Redis lists them.
#[rustfmt::skip]
pub(super) const CATEGORIES: &[&str] = &[
    "keyspace", "read", "write", "set", "sortedset", "list", "hash", "string", "bitmap", "hyperloglog", "geo", "stream",
    "pubsub", "admin", "fast", "slow", "blocking", "dangerous", "connection", "transaction", "scripting",
];

/// Writes the reply to COMMAND or to one of its subcommands.
pub(crate) fn describe(args: &Args<'_>, names: &CommandNames, into: &mut Writer<'_>) -> Result {
    let named: Vec<Option<&Command>> = match args.len() {
        1 => top_level().filter(|command| names.is_enabled(command)).map(Some).collect(),
        _ => args.from(1).take(NAMES_MAX).map(|name| by_full_name(name, names)).collect(),
    };
    if args.is(0, "COUNT") {
        into.integer(named.len() as i64);
    } else if args.is(0, "LIST") {
        list(args, names, into);
    } else if args.is(0, "DOCS") {
        docs(named.into_iter().flatten().collect(), into);
    } else if args.is(0, "GETKEYS") || args.is(0, "GETKEYSANDFLAGS") {
        get_keys(&args.words[1..], !args.is(0, "GETKEYS"), names, into)?;
    } else {
        into.array(named.len());
        for command in named {
            match command {
                Some(command) => info(command, into),
                None => into.null(),
            }
        }
    }
    Ok(())
}

fn all() -> impl Iterator<Item = &'static Command> {
    top_level().flat_map(|command| [command].into_iter().chain(subcommands(command)))
}

fn by_full_name(name: &[u8], names: &CommandNames) -> Option<&'static Command> {
    let (parent, rest) = name.split_at(name.iter().position(|byte| *byte == b'|').unwrap_or(name.len()));
    let parent = names.find(parent).filter(|parent| !parent.has(INTERNAL | REPLICATED))?;
    let mut family = [parent].into_iter().chain(subcommands(parent));
    family.find(|command| rest.eq_ignore_ascii_case(&command.name.as_bytes()[parent.name.len()..]))
}

fn write_set<'a>(words: impl Iterator<Item = &'a str>, prefix: &str, into: &mut Writer<'_>) {
    let words: SmallVec<&str, 8> = words.collect();
    into.set(words.len());
    let mut text = prefix.to_owned();
    for word in words {
        text.truncate(prefix.len());
        text.push_str(word);
        into.simple(&text);
    }
}

/// Writes the ten fields with which COMMAND INFO of Redis 7 describes a command. The field for command tips is left empty.
fn info(command: &Command, into: &mut Writer<'_>) {
    into.array(10);
    into.bulk(command.name.as_bytes());
    into.integer(command.arity.into());
    let has_movable_keys = command.keys.iter().any(KeySpec::is_movable);
    let flags = FLAG_NAMES.iter().enumerate().filter(|(bit, _)| command.has(1 << bit)).map(|(_, name)| *name);
    write_set(flags.chain(has_movable_keys.then_some("movablekeys")), "", into);
    let range: [i64; 3] = match (command.keys.first(), command.keys.iter().rfind(|spec| !spec.is_movable())) {
        (Some(first), Some(KeySpec { begin, find: Find::One, .. })) => {
            [first.begin.into(), (*begin).into(), 1]
        }
        (Some(KeySpec { begin, find: Find::Two, .. }), _) => [(*begin).into(), (begin + 1).into(), 1],
        (Some(first), Some(KeySpec { find: Find::Rest { step }, .. })) => {
            [first.begin.into(), -1, (*step).into()]
        }
        (Some(KeySpec { begin, find: Find::AllButLast, .. }), _) => [(*begin).into(), -2, 1],
        // MIGRATE has its key at a fixed position, unless an option lists several.
        (Some(KeySpec { begin, find: Find::Options(KeyOptions { keyword: None, .. }), .. }), None) => {
            [(*begin).into(), (*begin).into(), 1]
        }
        _ => [0; 3],
    };
    range.into_iter().for_each(|number| into.integer(number));
    write_set(categories(command), "@", into);
    into.set(0);
    into.set(command.keys.len());
    command.keys.iter().for_each(|spec| key_specification(spec, into));
    match command.subcommands {
        0 => into.set(0),
        count => into.array(count.into()),
    }
    subcommands(command).iter().for_each(|subcommand| info(subcommand, into));
}

fn key_specification(spec: &KeySpec, into: &mut Writer<'_>) {
    into.map(3);
    into.bulk(b"flags");
    write_set(spec.usage.split(' '), "", into);
    into.bulk(b"begin_search");
    match spec.find {
        Find::Options(KeyOptions { keyword: None, .. }) => write_search("unknown", None, &[], into),
        Find::Options(options) => {
            write_search("keyword", options.keyword, &[("startfrom", spec.begin.into())], into)
        }
        _ => write_search("index", None, &[("index", spec.begin.into())], into),
    }
    let range = |last: i64, step: u8, limit: i64| {
        ("range", vec![("lastkey", last), ("keystep", step.into()), ("limit", limit)])
    };
    let (kind, numbers) = match spec.find {
        Find::Options(KeyOptions { keyword: None, .. }) => ("unknown", Vec::new()),
        Find::Options(KeyOptions { is_half: true, .. }) => range(-1, 1, 2),
        Find::One | Find::Options(_) => range(0, 1, 0),
        Find::Two => range(1, 1, 0),
        Find::Rest { step } => range(-1, step, 0),
        Find::AllButLast => range(-2, 1, 0),
        Find::Counted { step } => {
            ("keynum", vec![("keynumidx", 0), ("firstkey", 1), ("keystep", step.into())])
        }
    };
    into.bulk(b"find_keys");
    write_search(kind, None, &numbers, into);
}

fn write_search(kind: &str, keyword: Option<&str>, numbers: &[(&str, i64)], into: &mut Writer<'_>) {
    into.map(2);
    write_field(into, "type", kind);
    into.bulk(b"spec");
    into.map(usize::from(keyword.is_some()) + numbers.len());
    if let Some(keyword) = keyword {
        write_field(into, "keyword", keyword);
    }
    for (name, number) in numbers {
        into.bulk(name.as_bytes());
        into.integer(*number);
    }
}

pub(super) fn categories(command: &Command) -> impl Iterator<Item = &'static str> {
    CATEGORIES.iter().copied().filter(|category| {
        command.categories.unwrap_or_default().contains(category)
            || match *category {
                "read" => command.has(READONLY) && command.group != "scripting",
                "write" => command.has(WRITE),
                "admin" | "dangerous" => command.has(ADMIN),
                "blocking" => command.has(BLOCKING),
                "fast" => command.has(FAST),
                "slow" => !command.has(FAST),
                _ => false,
            }
    })
}

/// Returns the reply to ACL CAT: the commands in the category `wanted`, or all categories if `wanted` is `None`.
pub fn list_category(wanted: Option<&[u8]>) -> Result<Vec<&'static str>> {
    let Some(wanted) = wanted else { return Ok(CATEGORIES.to_vec()) };
    let is_wanted = |category: &str| wanted.eq_ignore_ascii_case(category.as_bytes());
    if !CATEGORIES.iter().copied().any(is_wanted) {
        return Err(format!("ERR Unknown category '{}'", shown(wanted)).into());
    }
    Ok(all().filter(|command| categories(command).any(is_wanted)).map(|command| command.name).collect())
}

fn list(args: &Args<'_>, names: &CommandNames, into: &mut Writer<'_>) {
    let is_wanted = |command: &&Command| match args.get(3) {
        _ if !names.is_enabled(command) => false,
        None => true,
        Some(pattern) if args.is(2, "PATTERN") => {
            glob_pattern::matches(&pattern.to_ascii_lowercase(), command.name.as_bytes())
        }
        Some(_) if args.is(2, "ACLCAT") => categories(command).any(|category| args.is(3, category)),
        Some(_) => false,
    };
    into.array(all().filter(is_wanted).count());
    all().filter(is_wanted).for_each(|command| into.bulk(command.name.as_bytes()));
}

fn docs(commands: Vec<&Command>, into: &mut Writer<'_>) {
    into.map(commands.len());
    for command in commands {
        into.bulk(command.name.as_bytes());
        into.map(2 + usize::from(command.subcommands > 0));
        write_field(into, "summary", command.summary);
        write_field(into, "group", command.group);
        if command.subcommands > 0 {
            into.bulk(b"subcommands");
            docs(subcommands(command).iter().collect(), into);
        }
    }
}

fn get_keys(words: &[&[u8]], with_flags: bool, names: &CommandNames, into: &mut Writer<'_>) -> Result {
    let mut command = names.find(words[0]).ok_or("ERR Invalid command specified")?;
    if let (1.., Some(subcommand)) = (command.subcommands, words.get(1)) {
        command = by_full_name(&[words[0], subcommand].join(&b'|'), names)
            .ok_or("ERR Invalid command specified")?;
    }
    if command.keys.is_empty() || command.has(PUBSUB) {
        return Err("ERR The command has no key arguments".into());
    }
    if !command.takes(words.len()) {
        return Err("ERR Invalid number of arguments specified for command".into());
    }
    let has_bad_count = command
        .keys
        .iter()
        .any(|spec| matches!(spec.find, Find::Counted { .. }) && spec.positions(words).len() == 0);
    match command.keys_of(words).count() {
        count if (count == 0 || has_bad_count) && !command.has(NO_MANDATORY_KEYS) => {
            return Err("ERR Invalid arguments specified for command".into());
        }
        count => into.array(count),
    }
    for (spec, position) in
        command.keys.iter().flat_map(|spec| spec.positions(words).map(move |at| (spec, at)))
    {
        if with_flags {
            into.array(2);
        }
        into.bulk(words[position]);
        if with_flags {
            write_set(usage(command, spec, words).split(' '), "", into);
        }
    }
    Ok(())
}

/// Returns how a request uses a key. For SET, BITFIELD and DELEX, this depends on the options.
pub(super) fn usage(command: &Command, spec: &KeySpec, words: &[&[u8]]) -> &'static str {
    let has = |option: &str| {
        let options = &words[command.arity.unsigned_abs().into()..];
        options.iter().any(|word| word.eq_ignore_ascii_case(option.as_bytes()))
    };
    let compares = || COMPARISONS.iter().any(|(option, _)| has(option));
    match command.name {
        "set" if has("GET") => "RW access update",
        "set" if compares() => "RW update",
        "set" => "OW update",
        "bitfield" if bitmaps::only_reads(&words[2..]) => "RO access",
        "bitfield" => "RW access update",
        "delex" if compares() => "RW delete",
        "delex" => "RM delete",
        _ => spec.usage,
    }
}
