//! A row of the command table: the description of one command. It is used for validating and routing requests, for COMMAND, and for the
//! manual.

use crate::commands::args::Args;
use crate::commands::attempt::Attempt;
use crate::commands::server_command::ServerCommand;
use crate::keyspace::Keyspace;
use crate::protocol::errors::Result;
use crate::protocol::reply::Reply;
use core::iter::StepBy;
use core::ops::Range;
use state::Slot;

/// Executes a data command. If the function returns an error, that error replaces any reply that was partly written. Changes to the data
/// are not undone.
pub(crate) type Execute = fn(&Args<'_>, &mut Keyspace<'_>, &mut Reply<'_>) -> Result;
pub(crate) type ExecuteOrBlock = fn(&Args<'_>, &mut Keyspace<'_>, &mut Reply<'_>, &mut Attempt<'_>) -> Result;
pub(crate) type Parse = for<'r> fn(Args<'r>) -> Result<ServerCommand<'r>>;

#[derive(Clone, Copy, Debug)]
pub struct Command {
    /// The name in lower case. A subcommand is named `command|subcommand`, and its row follows that of its command.
    pub name: &'static str,
    /// The number of words, including the name. A negative value `-n` means at least `n` words.
    pub(crate) arity: i8,
    pub flags: Flags,
    pub keys: &'static [KeySpec],
    pub handler: Handler,
    pub(crate) summary: &'static str,
    /// The command's ACL categories, other than those that its flags imply.
    pub(crate) categories: Option<&'static [&'static str]>,
    pub group: &'static str,
    /// The index of this row in the command table. This field and the following fields are filled in when the table is built.
    pub id: u16,
    /// For a subcommand, the index of its parent command. For any other command, it equals `id`. Statistics are kept under this index.
    pub parent: u16,
    pub(crate) subcommands: u8,
    /// Whether this is a data command whose only key is word 1.
    pub has_one_key: bool,
}

#[derive(Clone, Copy, Debug)]
pub enum Handler {
    /// A data command on the keys that its row declares.
    Keys(Execute),
    /// A data command on whole stores.
    Stores(Execute, Reach),
    /// A data command that may wait until one of its keys changes.
    Blocking(ExecuteOrBlock),
    /// A command that runs a script or a function, which may use any keys.
    Script(ProgramName),
    Server(Parse),
    /// A command such as CLIENT, which cannot be executed without a subcommand.
    Container,
}

/// How word 1 of a request identifies the script or function to run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProgramName {
    Body,
    Sha,
    Function,
}

/// The stores that a command needs. A store holds all keys of one core.
#[derive(Clone, Copy, Debug)]
pub enum Reach {
    /// The stores of all cores.
    Node,
    /// The stores of all cores. However, a request that arrives at a core's own port uses only that core's store, because a cluster client
    /// adds up the replies of all ports.
    Port,
    /// The stores of all cores, if the predicate returns true for the request's words. Otherwise the command needs only the keys that
    /// its row declares.
    NodeIf(fn(&[&[u8]]) -> bool),
    /// The store that the arguments select.
    One(fn(&Args<'_>) -> Option<StoreOf>),
}

#[derive(Clone, Copy, Debug)]
pub enum StoreOf {
    /// The store of the core identified by a scan cursor. A request that arrives at a core's own port uses that core's store instead.
    Scan(u64),
    Slot(Slot),
    /// No single store is enough.
    All,
}

/// The commands of one file, with their group and their default ACL categories.
#[derive(Clone, Copy, Debug)]
pub(super) struct Family {
    pub(super) group: &'static str,
    pub(super) categories: &'static [&'static str],
    pub(super) commands: &'static [Command],
}

const fn row(
    name: &'static str,
    arity: i8,
    flags: Flags,
    handler: Handler,
    summary: &'static str,
) -> Command {
    let (id, parent, subcommands, has_one_key) = (0, 0, 0, false);
    Command {
        name,
        arity,
        flags,
        keys: &[],
        handler,
        summary,
        categories: None,
        group: "",
        id,
        parent,
        subcommands,
        has_one_key,
    }
}

/// The row of a data command on keys.
pub(super) const fn on_keys(
    name: &'static str,
    arity: i8,
    flags: Flags,
    keys: &'static [KeySpec],
    execute: Execute,
    summary: &'static str,
) -> Command {
    row(name, arity, flags, Handler::Keys(execute), summary).with_keys(keys)
}

/// The row of a blocking command.
pub(super) const fn blocking(
    name: &'static str,
    arity: i8,
    flags: Flags,
    keys: &'static [KeySpec],
    execute: ExecuteOrBlock,
    summary: &'static str,
) -> Command {
    row(name, arity, flags | BLOCKING, Handler::Blocking(execute), summary).with_keys(keys)
}

/// The row of a command that runs a script or a function. If `flags` include `READONLY`, the script or function must not write.
pub(super) const fn running(
    name: &'static str,
    flags: Flags,
    program: ProgramName,
    summary: &'static str,
) -> Command {
    const READ: &[KeySpec] = &[counted_at(2, "RO access")];
    const WRITTEN: &[KeySpec] = &[counted_at(2, "RW access update")];
    let flags = flags | NOSCRIPT | STALE | SKIP_MONITOR | NO_MANDATORY_KEYS;
    row(name, -3, flags, Handler::Script(program), summary).with_keys(if flags & READONLY == 0 {
        WRITTEN
    } else {
        READ
    })
}

/// The row of a data command on whole stores.
pub(super) const fn on_stores(
    name: &'static str,
    arity: i8,
    flags: Flags,
    reach: Reach,
    execute: Execute,
    summary: &'static str,
) -> Command {
    row(name, arity, flags, Handler::Stores(execute, reach), summary)
}

/// The row of a command about the connection or the server.
pub(super) const fn on_server(
    name: &'static str,
    arity: i8,
    flags: Flags,
    parse: Parse,
    summary: &'static str,
) -> Command {
    row(name, arity, flags, Handler::Server(parse), summary)
}

pub(super) const fn container(name: &'static str, summary: &'static str) -> Command {
    row(name, -2, 0, Handler::Container, summary).in_categories(&[])
}

impl Command {
    /// Overrides the ACL categories that this command would inherit from its family.
    pub(super) const fn in_categories(self, categories: &'static [&'static str]) -> Self {
        Self { categories: Some(categories), ..self }
    }

    /// Overrides the group that this command would inherit from its family.
    pub(super) const fn in_group(self, group: &'static str) -> Self {
        Self { group, ..self }
    }

    pub(super) const fn with_keys(self, keys: &'static [KeySpec]) -> Self {
        Self { keys, ..self }
    }

    #[inline]
    pub const fn has(&self, flags: Flags) -> bool {
        self.flags & flags != 0
    }

    /// Whether the command needs exclusive access to its keys.
    #[inline]
    pub const fn may_change_keys(&self) -> bool {
        self.has(WRITE | UPDATES_CACHE)
    }

    /// Calls the function of a data command. A blocking command that is called in this way never waits, but replies at once.
    #[inline]
    pub fn execute(&self, args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
        match self.handler {
            Handler::Keys(execute) | Handler::Stores(execute, _) => execute(args, keyspace, reply),
            Handler::Blocking(execute) => execute(args, keyspace, reply, &mut Attempt::Immediate),
            Handler::Script(_) | Handler::Server(_) | Handler::Container => {
                unreachable!("{} is not a data command", self.name)
            }
        }
    }

    /// Whether a request needs whole stores instead of individual keys.
    pub fn needs_stores(&self, words: &[&[u8]]) -> bool {
        match self.handler {
            Handler::Stores(_, Reach::NodeIf(needs_stores)) => needs_stores(words),
            handler => matches!(handler, Handler::Stores(..)),
        }
    }

    /// Whether a request for a blocking command may have to wait. The commands on streams wait only with the option BLOCK.
    pub fn may_block(&self, words: &[&[u8]]) -> bool {
        self.group != "stream" || words.iter().any(|word| word.eq_ignore_ascii_case(b"BLOCK"))
    }

    /// Whether a request may have this many words.
    #[inline]
    pub fn takes(&self, count: usize) -> bool {
        let bound = usize::from(self.arity.unsigned_abs());
        if self.arity < 0 { count >= bound } else { count == bound }
    }

    /// Returns the words that are passed to the handler. For a subcommand, the name of the parent command is omitted.
    #[inline]
    pub fn own_words<'r>(&self, words: &'r [&'r [u8]]) -> &'r [&'r [u8]] {
        &words[usize::from(self.id != self.parent)..]
    }

    /// Returns the key and the field or member to prefetch, if the command has the flag `ON_FIELD`.
    #[inline]
    pub fn key_and_field<'r>(&self, words: &[&'r [u8]]) -> Option<[&'r [u8]; 2]> {
        let [_, key, field, ..] = words else { return None };
        let field = if self.has(FIELD_IS_LAST) { words.last()? } else { field };
        self.has(ON_FIELD).then_some([key, field])
    }

    /// Returns the keys of a request that has the right arity.
    pub fn keys_of<'r>(&self, words: &'r [&'r [u8]]) -> impl Iterator<Item = &'r [u8]> + use<'r> {
        words_at(if self.has(PUBSUB) { &[] } else { self.keys }, words)
    }

    /// Returns the shard channels (the channels of commands such as SPUBLISH) of a request that has the right arity. They belong to slots
    /// like keys, but are never locked.
    pub fn shard_channels_of<'r>(&self, words: &'r [&'r [u8]]) -> impl Iterator<Item = &'r [u8]> + use<'r> {
        words_at(if self.has(PUBSUB) { self.keys } else { &[] }, words)
    }

    pub fn is_shown_to_monitors(&self) -> bool {
        !self.has(ADMIN | SKIP_MONITOR) || matches!(self.handler, Handler::Script(_))
    }
}

fn words_at<'r>(
    specs: &'static [KeySpec],
    words: &'r [&'r [u8]],
) -> impl Iterator<Item = &'r [u8]> + use<'r> {
    specs.iter().flat_map(|spec| spec.positions(words)).map(|position| words[position])
}

/// A set of the flags below.
pub type Flags = u32;

pub const WRITE: Flags = 1;
pub const READONLY: Flags = 1 << 1;
/// The command may need more memory, so it is refused at the memory limit.
pub const DENYOOM: Flags = 1 << 2;
pub(crate) const ADMIN: Flags = 1 << 3;
pub const PUBSUB: Flags = 1 << 4;
pub const NOSCRIPT: Flags = 1 << 5;
pub const BLOCKING: Flags = 1 << 6;
pub(crate) const LOADING: Flags = 1 << 7;
pub(crate) const STALE: Flags = 1 << 8;
pub(crate) const SKIP_MONITOR: Flags = 1 << 9;
pub(crate) const SKIP_SLOWLOG: Flags = 1 << 10;
pub const FAST: Flags = 1 << 11;
/// A client can use the command before it has authenticated.
pub const NO_AUTH: Flags = 1 << 12;
pub(crate) const NO_MANDATORY_KEYS: Flags = 1 << 13;
pub(crate) const NO_ASYNC_LOADING: Flags = 1 << 14;
pub const NO_MULTI: Flags = 1 << 15;
pub const ALLOW_BUSY: Flags = 1 << 16;
/// Only the service itself sends the command. Clients can neither use it nor see it.
pub const INTERNAL: Flags = 1 << 17;
/// Word 1 is the key of a collection, and word 2 is a field or a member of that collection. The memory of that field or member can
/// therefore be prefetched.
pub const ON_FIELD: Flags = 1 << 18;
/// The command copies stored elements into its reply, and leaves them stored. A client can therefore request a great deal of output with
/// little input, by repeating the command in a pipeline.
pub const COPIES: Flags = 1 << 19;
/// The command may update a cache inside a value. Like a write, it needs exclusive locks and its change is logged. Unlike a write, it is
/// never refused.
pub(crate) const UPDATES_CACHE: Flags = 1 << 20;
/// With `ON_FIELD`, the last word is prefetched instead of word 2.
pub(crate) const FIELD_IS_LAST: Flags = 1 << 21;
/// The changes of the command cannot be rolled back. This matters for scripts, because an attempt to run a script may be rolled back and
/// repeated. A script, or a transaction that contains a script, therefore executes the command only in an attempt that is certain to be the
/// last.
pub const IRREVERSIBLE: Flags = 1 << 22;
/// The command is not a write, but Redis may replicate it. Read-only scripts cannot use it, and CLIENT PAUSE WRITE delays it.
pub const MAY_REPLICATE: Flags = 1 << 23;
/// The command exists only on a replicated node. COMMAND does not list it.
pub const REPLICATED: Flags = 1 << 24;
/// The command changes the users or the stored settings. A replicated node logs such a change, although the command is not in the
/// category `@write`.
pub const CHANGES_USERS: Flags = 1 << 25;
/// The command prefetches its keys itself.
pub const PREFETCHES: Flags = 1 << 26;
/// The command reads its keys without marking them as used.
pub const NO_TOUCH: Flags = 1 << 27;

/// The names of the flags in COMMAND, in the order of their bits.
pub(super) const FLAG_NAMES: [&str; 17] = [
    "write",
    "readonly",
    "denyoom",
    "admin",
    "pubsub",
    "noscript",
    "blocking",
    "loading",
    "stale",
    "skip_monitor",
    "skip_slowlog",
    "fast",
    "no_auth",
    "no_mandatory_keys",
    "no_async_loading",
    "no_multi",
    "allow_busy",
];

/// Describes which words of a request are keys. It corresponds to a key specification in Redis.
#[derive(Clone, Copy, Debug)]
pub struct KeySpec {
    /// The index of the first key, or of the word that counts the keys.
    pub(super) begin: u8,
    pub(super) find: Find,
    /// How the command uses the keys, such as `RW access update`.
    pub(super) usage: &'static str,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Find {
    One,
    Two,
    /// There is a key every `step` words, up to the end of the request.
    Rest {
        step: u8,
    },
    /// All remaining words except the last one are keys.
    AllButLast,
    /// The word at `begin` is the number of keys. They follow it, one every `step` words.
    Counted {
        step: u8,
    },
    /// The positions depend on the command's options.
    Options(&'static KeyOptions),
}

/// Keys whose positions only the command's own parser can find.
#[derive(Debug)]
pub(super) struct KeyOptions {
    /// The keyword that precedes the keys, as COMMAND INFO reports it. With `None`, the specification is reported as unknown.
    pub(super) keyword: Option<&'static str>,
    /// If true, the first half of the words after the keyword are keys. If false, only one word is a key.
    pub(super) is_half: bool,
    /// Returns the indexes of the keys, or an empty range if the request has none or is invalid.
    pub(super) positions: fn(&[&[u8]]) -> Range<usize>,
}

/// One key at an index.
pub(super) const fn key(begin: u8, usage: &'static str) -> KeySpec {
    KeySpec { begin, find: Find::One, usage }
}

/// A key every `step` words, from word 1 to the end.
pub(super) const fn every(step: u8, usage: &'static str) -> KeySpec {
    KeySpec { begin: 1, find: Find::Rest { step }, usage }
}

/// Word 1 is the number of keys. The keys follow it, one every `step` words.
pub(super) const fn counted(step: u8, usage: &'static str) -> KeySpec {
    KeySpec { begin: 1, find: Find::Counted { step }, usage }
}

/// The word at `begin` is the number of keys, and the keys follow it.
pub(super) const fn counted_at(begin: u8, usage: &'static str) -> KeySpec {
    KeySpec { begin, find: Find::Counted { step: 1 }, usage }
}

/// Keys among the options. COMMAND INFO reports that the search for their keyword starts at `begin`.
pub(super) const fn in_options(begin: u8, options: &'static KeyOptions, usage: &'static str) -> KeySpec {
    KeySpec { begin, find: Find::Options(options), usage }
}

// The specifications of commands whose only key is word 1. As in Redis, `access` means that the command returns or copies stored data, and
// not only metadata such as a length. In an ACL, `access` needs read permission; `update`, `insert` and `delete` need write permission.
pub(super) const INSPECTS: &[KeySpec] = &[key(1, "RO")];
pub(super) const READS: &[KeySpec] = &[key(1, "RO access")];
pub(super) const OVERWRITES: &[KeySpec] = &[key(1, "OW update")];
pub(super) const UPDATES: &[KeySpec] = &[key(1, "RW update")];
pub(super) const INSERTS: &[KeySpec] = &[key(1, "RW insert")];
pub(super) const DELETES: &[KeySpec] = &[key(1, "RW delete")];
pub(super) const READS_AND_UPDATES: &[KeySpec] = &[key(1, "RW access update")];
pub(super) const READS_AND_DELETES: &[KeySpec] = &[key(1, "RW access delete")];

/// The specification of commands that pop from one of several keys, and whose last word is a timeout.
pub(super) const POPS_ANY: &[KeySpec] =
    &[KeySpec { begin: 1, find: Find::AllButLast, usage: "RW access delete" }];

impl KeySpec {
    /// Whether word 1 is a key.
    pub fn begins_with_key(&self) -> bool {
        self.begin == 1 && !self.is_movable()
    }

    /// Whether the positions of the keys depend on other words of the request.
    pub(super) fn is_movable(&self) -> bool {
        matches!(self.find, Find::Counted { .. } | Find::Options(_))
    }

    /// Returns the indexes of the keys. If the key count in the request is invalid, the result is empty, and the command's function reports
    /// the error.
    pub(super) fn positions(&self, words: &[&[u8]]) -> StepBy<Range<usize>> {
        let begin = usize::from(self.begin);
        match self.find {
            Find::One => (begin..begin + 1).step_by(1),
            Find::Two => (begin..begin + 2).step_by(1),
            Find::Rest { step } => (begin..words.len()).step_by(step.into()),
            Find::AllButLast => (begin..words.len() - 1).step_by(1),
            Find::Options(options) => (options.positions)(words).step_by(1),
            Find::Counted { step } => {
                let count = wire::resp::integer(words[begin]).and_then(|count| usize::try_from(count).ok());
                let end = count.and_then(|count| count.checked_mul(step.into())?.checked_add(begin + 1));
                (begin + 1..end.filter(|end| *end <= words.len()).unwrap_or(0)).step_by(step.into())
            }
        }
    }
}
