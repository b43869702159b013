//! Scripts and libraries of functions. They are immutable and hold no Lua state, so all cores can share them.

use sha1::{Digest, Sha1};
use std::sync::Arc;

/// The flags that a script declares in its shebang, or that a function declares in `redis.register_function`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Flags {
    /// Whether the flags were declared at all. This is always true for a function.
    pub has_shebang: bool,
    /// `no-writes`: the program only reads.
    pub no_writes: bool,
    /// `allow-oom`: the program may run while the server is over its memory limit.
    pub allow_oom: bool,
    /// `allow-stale`: the program may run on a stale replica.
    pub allow_stale: bool,
    /// `no-cluster`: the program must not run in cluster mode.
    pub no_cluster: bool,
    /// `allow-cross-slot-keys`: the program may access keys of several slots.
    pub allow_cross_slot_keys: bool,
}

impl Flags {
    /// Sets the flag called `name`. Returns `None` if there is no such flag.
    pub fn set(&mut self, name: &[u8]) -> Option<()> {
        match name {
            b"no-writes" => self.no_writes = true,
            b"allow-oom" => self.allow_oom = true,
            b"allow-stale" => self.allow_stale = true,
            b"no-cluster" => self.no_cluster = true,
            b"allow-cross-slot-keys" => self.allow_cross_slot_keys = true,
            _ => return None,
        }
        Some(())
    }

    /// Returns the names of the flags that are set, in the order of `FUNCTION LIST`.
    pub fn names(self) -> impl Iterator<Item = &'static str> {
        let all = [
            (self.no_writes, "no-writes"),
            (self.allow_oom, "allow-oom"),
            (self.allow_stale, "allow-stale"),
            (self.no_cluster, "no-cluster"),
            (self.allow_cross_slot_keys, "allow-cross-slot-keys"),
        ];
        all.into_iter().filter_map(|(is_set, name)| is_set.then_some(name))
    }
}

/// Validates the name of a library or a function. As in Redis, the error message speaks of library names, even for the name
/// of a function.
pub(crate) fn parse_name(name: &[u8]) -> Result<Box<str>, &'static str> {
    if name.is_empty() || !name.iter().all(|byte| byte.is_ascii_alphanumeric() || *byte == b'_') {
        return Err(
            "Library names can only contain letters, numbers, or underscores(_) and must be at least one character long",
        );
    }
    Ok(String::from_utf8_lossy(name).into())
}

/// A SHA-1 digest in lower-case hexadecimal digits.
pub type Sha = [u8; 40];

/// Returns the digest that identifies the script `body`.
pub fn sha(body: &[u8]) -> Sha {
    let mut digits = [0; 40];
    data_encoding::HEXLOWER.encode_mut(&Sha1::digest(body), &mut digits);
    digits
}

/// A script of `EVAL` that is known to compile.
#[derive(Debug)]
pub struct Script {
    /// The digest of `body`.
    pub sha: Sha,
    /// The source code, including any shebang.
    pub body: Box<[u8]>,
    /// The flags of the shebang.
    pub flags: Flags,
}

/// A library of `FUNCTION LOAD`.
#[derive(Debug)]
pub struct Library {
    /// The name in the shebang.
    pub name: Box<str>,
    /// The source code, including the shebang.
    pub code: Box<[u8]>,
    /// The functions in the order of their registration. There is at least one.
    pub functions: Vec<Function>,
}

/// A function that a library has registered.
#[derive(Debug)]
pub struct Function {
    /// The name for `FCALL`.
    pub name: Box<str>,
    /// The description for `FUNCTION LIST`.
    pub description: Option<Box<[u8]>>,
    /// The declared flags.
    pub flags: Flags,
}

/// The code that `Interpreter::run` executes.
#[derive(Clone, Copy, Debug)]
pub enum Program<'a> {
    /// A script.
    Script(&'a Arc<Script>),
    /// A library and an index into its functions.
    Function(&'a Arc<Library>, usize),
}

/// The reason why a script or function produced no regular reply.
#[derive(Debug)]
pub enum Failure {
    /// The complete text of the error reply, such as `ERR user_script:1: boom script: <sha>, on @user_script:1.`.
    Error(String),
    /// The host has interrupted the script.
    Interrupted {
        /// The suffix that Redis appends to the error, such as `script: <sha>, on @user_script:1.`.
        location: String,
    },
}
