//! The table of all commands, and the look-up of a command by name. The table is assembled from the command families at compile time.

use crate::commands::row::{Command, Family, Find, Handler, INTERNAL, KeySpec, PUBSUB, REPLICATED};
use crate::commands::{
    acl, bitmaps, cluster, connection, definitions, dump, expiry, field_expiry, functions, geo, hashes,
    hyperloglog, increx, keys, lcs, lists, migrate, pubsub, restore, scan, scripts, sentinel, server, sets,
    sharding, sort, sorted_sets, streams, strings, transactions,
};
use crate::protocol::errors::{Error, Result, SHOWN_MAX, shown, shown_up_to};

const FAMILIES: &[Family] = &[
    strings::FAMILY,
    increx::FAMILY,
    lcs::FAMILY,
    bitmaps::FAMILY,
    hyperloglog::FAMILY,
    hashes::FAMILY,
    field_expiry::FAMILY,
    lists::FAMILY,
    sets::FAMILY,
    sorted_sets::FAMILY,
    geo::FAMILY,
    streams::FAMILY,
    keys::FAMILY,
    expiry::FAMILY,
    scan::FAMILY,
    sort::FAMILY,
    dump::FAMILY,
    restore::FAMILY,
    migrate::FAMILY,
    transactions::FAMILY,
    pubsub::FAMILY,
    connection::FAMILY,
    cluster::FAMILY,
    sharding::FAMILY,
    definitions::FAMILY,
    acl::FAMILY,
    server::FAMILY,
    sentinel::FAMILY,
    scripts::FAMILY,
    functions::FAMILY,
];

const COUNT: usize = {
    let (mut count, mut family) = (0, 0);
    while family < FAMILIES.len() {
        count += FAMILIES[family].commands.len();
        family += 1;
    }
    count
};

/// The rows of all commands and subcommands, indexed by ID.
pub static COMMANDS: [Command; COUNT] = {
    let mut rows = [FAMILIES[0].commands[0]; COUNT];
    let (mut id, mut family, mut index, mut parent) = (0, 0, 0, 0);
    while id < COUNT {
        let Family { group, categories, commands } = FAMILIES[family];
        if index == commands.len() {
            (family, index) = (family + 1, 0);
            continue;
        }
        let mut row = commands[index];
        if is_subcommand(row.name) {
            rows[parent].subcommands += 1;
        } else {
            parent = id;
        }
        (row.id, row.parent) = (id as u16, parent as u16);
        row.has_one_key = !row.has(PUBSUB)
            && matches!(
                (row.handler, row.keys),
                (Handler::Keys(_), [KeySpec { begin: 1, find: Find::One, .. }])
            );
        if row.group.is_empty() {
            row.group = group;
        }
        if row.categories.is_none() {
            row.categories = Some(categories);
        }
        rows[id] = row;
        id += 1;
        index += 1;
    }
    rows
};

const fn is_subcommand(name: &str) -> bool {
    let mut index = 0;
    while index < name.len() && name.as_bytes()[index] != b'|' {
        index += 1;
    }
    index < name.len()
}

/// The id of a command. In a const context, an unknown name is a compile error.
pub const fn id_of(name: &str) -> usize {
    let rows = &COMMANDS;
    let mut id = 0;
    while !rows[id].name.eq_ignore_ascii_case(name) {
        id += 1;
    }
    id
}

/// The commands that clients can use on every node, without subcommands.
pub fn top_level() -> impl Iterator<Item = &'static Command> {
    COMMANDS.iter().filter(|command| command.id == command.parent && !command.has(INTERNAL | REPLICATED))
}

pub(crate) fn subcommands(command: &Command) -> &'static [Command] {
    &COMMANDS[usize::from(command.id) + 1..][..usize::from(command.subcommands)]
}

/// A word of more than this many bytes cannot be a command name. It is not even hashed, because a client may send a word of megabytes.
const NAME_MAX: usize = 24;
/// The base-2 logarithm of the size of the look-up table. The table has at least four buckets for each command, so that probe sequences
/// stay short.
const PLACE_BITS: u32 = 11;
const _: () = assert!(COUNT * 4 <= 1 << PLACE_BITS);
const EMPTY: u16 = u16::MAX;

/// Packs the last eight letters of a name, in lower case, into an integer. A name of up to eight letters is uniquely identified by its
/// fingerprint and its length.
#[inline]
const fn fingerprint(name: &[u8]) -> u64 {
    let (mut letters, mut index) = (0, 0);
    while index < name.len() {
        letters = letters << 8 | (name[index] | 0x20) as u64;
        index += 1;
    }
    letters
}

#[inline]
const fn place_of(fingerprint: u64) -> usize {
    (fingerprint.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> (64 - PLACE_BITS)) as usize
}

/// The fingerprint of each command, indexed by ID.
static FINGERPRINTS: [u64; COUNT] = {
    let mut fingerprints = [0; COUNT];
    let mut id = 0;
    while id < COUNT {
        fingerprints[id] = fingerprint(COMMANDS[id].name.as_bytes());
        id += 1;
    }
    fingerprints
};

/// An open-addressing table that maps fingerprints to command IDs.
pub(super) type Places = [u16; 1 << PLACE_BITS];

pub(super) static PLACES: Places = places_without(&[false; COUNT]);

pub(super) const fn places_without(is_omitted: &[bool; COUNT]) -> Places {
    let mut places = [EMPTY; 1 << PLACE_BITS];
    let rows = &COMMANDS;
    let mut id = 0;
    while id < COUNT {
        let mut place = place_of(FINGERPRINTS[id]);
        while places[place] != EMPTY {
            place = (place + 1) % places.len();
        }
        if rows[id].id == rows[id].parent && !rows[id].has(INTERNAL) && !is_omitted[id] {
            places[place] = id as u16;
        }
        id += 1;
    }
    places
}

/// Returns the command with this original name, ignoring case. A name from a client or a script must be looked up in
/// `CommandNames` instead.
#[inline]
pub fn find(name: &[u8]) -> Option<&'static Command> {
    find_in(&PLACES, name)
}

#[inline]
pub(super) fn find_in(places: &Places, name: &[u8]) -> Option<&'static Command> {
    if name.len() > NAME_MAX {
        return None;
    }
    let wanted = fingerprint(name);
    let mut place = place_of(wanted);
    loop {
        let id = usize::from(places[place]);
        let command = COMMANDS.get(id)?;
        if FINGERPRINTS[id] == wanted
            && command.name.len() == name.len()
            && (name.len() <= 8 || command.name.as_bytes().eq_ignore_ascii_case(name))
        {
            return Some(command);
        }
        place = (place + 1) % places.len();
    }
}

/// Returns the row that executes the request, and checks the number of arguments against that row. If `command` has subcommands, the second
/// word of the request selects the row.
pub fn resolve(command: &'static Command, words: &[&[u8]]) -> Result<&'static Command> {
    let unknown =
        || format!("ERR unknown subcommand '{}'. Try {} HELP.", shown(words[1]), command.name.to_uppercase());
    let row = row_of(command, words).ok_or_else(unknown)?;
    if row.takes(words.len()) { Ok(row) } else { Err(Error::arity(row.name)) }
}

/// Like [`resolve`], without the check of the arguments. Returns `None` for an unknown subcommand.
#[inline]
pub fn row_of(command: &'static Command, words: &[&[u8]]) -> Option<&'static Command> {
    let (1.., Some(wanted)) = (command.subcommands, words.get(1)) else { return Some(command) };
    subcommands(command)
        .iter()
        .find(|row| wanted.eq_ignore_ascii_case(&row.name.as_bytes()[command.name.len() + 1..]))
}

/// The error for a request whose first word is not a known command.
pub fn unknown_command(words: &[&[u8]]) -> Error {
    let mut arguments = String::new();
    for word in &words[1..] {
        if arguments.len() >= SHOWN_MAX {
            break;
        }
        arguments += &format!("'{}' ", shown_up_to(SHOWN_MAX - arguments.len(), word));
    }
    format!("ERR unknown command '{}', with args beginning with: {arguments}", shown(words[0])).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_name_is_found_in_any_case_and_no_other_is() {
        let id = |name: &str| find(name.as_bytes()).map(|command| command.id);
        for command in top_level() {
            assert_eq!(command.name, command.name.to_ascii_lowercase());
            assert_eq!(
                [id(command.name), id(&command.name.to_uppercase())],
                [Some(command.id); 2],
                "{}",
                command.name
            );
            assert_eq!(
                [id(&format!("{}?", command.name)), id(&format!("?{}", &command.name[1..]))],
                [None; 2]
            );
            for subcommand in subcommands(command) {
                assert_eq!(subcommand.name.split_once('|').map(|(parent, _)| parent), Some(command.name));
            }
        }
        let internal = COMMANDS.iter().filter(|command| command.has(INTERNAL)).map(|command| command.name);
        for unknown in ["", "g", "gets", "ge\0", "GET ", "\u{7}et", "client|id"].into_iter().chain(internal) {
            assert_eq!(id(unknown), None, "{unknown:?}");
        }
    }

    #[test]
    fn the_arity_of_a_command_covers_its_first_key() {
        for command in &COMMANDS {
            let is_optional = |spec: &KeySpec| matches!(spec.find, Find::Rest { .. } | Find::Options(_));
            let is_covered = |spec: &KeySpec| spec.begin < command.arity.unsigned_abs();
            assert!(command.has(PUBSUB) || command.keys.first().is_none_or(is_covered), "{}", command.name);
            assert!(
                command.keys.iter().all(|spec| is_covered(spec) || is_optional(spec)),
                "{}",
                command.name
            );
        }
    }
}
