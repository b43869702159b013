//! The interface between a running script and the server.

use wire::resp::Version;

/// The approximate number of Lua instructions between two calls of [`Host::tick`].
pub const TICK_INSTRUCTIONS: u32 = 10_000;

/// The server, as a running script sees it.
pub trait Host {
    /// Executes a command for `redis.call` or `redis.pcall`, and returns its reply in the given RESP `version`. `words` is not empty.
    ///
    /// The host reports unknown commands, wrong arities and forbidden commands as error replies.
    fn call(&mut self, words: &[&[u8]], version: Version) -> Result<&[u8], Interrupt>;

    /// The interpreter calls this method after about every [`TICK_INSTRUCTIONS`] Lua instructions, also in coroutines.
    fn tick(&mut self) -> Result<(), Interrupt>;

    /// Answers `redis.acl_check_cmd`. On failure, it returns the error message for the script, such as "Invalid command
    /// passed to redis.acl_check_cmd()".
    fn is_permitted(&mut self, words: &[&[u8]]) -> Result<bool, &'static str>;

    /// Logs a message for `redis.log`. The level is between 0 (debug) and 3 (warning).
    fn log(&mut self, level: u8, text: &[u8]);

    /// Returns the seed for `math.random`. Each execution of a script calls this at most once, and only if it needs random numbers.
    fn random_seed(&mut self) -> u64;
}

/// Ends the script at once. No `pcall`, `xpcall`, coroutine or error handler can catch the interrupt.
#[derive(Clone, Copy, Debug)]
pub struct Interrupt;
