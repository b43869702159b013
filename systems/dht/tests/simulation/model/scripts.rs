//! The Lua script that the workload sends, and the model's implementation of that script.
//!
//! The script's arguments are a list of commands, each preceded by the number of its words. The script calls the commands in order and
//! returns their replies. The model can do the same without a Lua interpreter, and any command of the workload can be run from a script.

use super::integer;
use crate::resp::{Bytes, Command, Reply};

/// A pseudo-command that the script handles itself. It does more work than a script may do on a core, so the server rolls the script back
/// and runs it again on a pool thread.
pub(crate) const EXCEED_BUDGET: &str = "EXCEED-BUDGET";

const BODY: &str = "
    local replies, at = {}, 1
    while ARGV[at] do
        local last = at + ARGV[at]
        if ARGV[at + 1] == 'EXCEED-BUDGET' then
            local text = 'x'
            for _ = 1, 17 do text = text .. text end
            for _ = 1, 64 do redis.call('ECHO', text) end
            replies[#replies + 1] = 0
        else
            replies[#replies + 1] = redis.pcall(unpack(ARGV, at + 1, last))
        end
        at = last + 1
    end
    return replies";

/// Returns the script with the number `variant` in a comment. All variants behave alike, but the server treats them as different scripts.
/// The server remembers which scripts have used undeclared keys, and has to discover this again for each variant.
fn body(variant: u64) -> Bytes {
    Bytes::new(format!("{BODY} -- {variant}"))
}

pub(crate) fn load(variant: u64) -> Command {
    Command(vec![Bytes::new("SCRIPT"), Bytes::new("LOAD"), body(variant)])
}

/// Returns the `EVAL` that declares `keys` and executes `calls`.
pub(crate) fn eval(variant: u64, keys: &[&String], calls: &[Command]) -> Command {
    let mut words = vec![Bytes::new("EVAL"), body(variant), Bytes::new(keys.len().to_string())];
    words.extend(keys.iter().map(Bytes::new));
    for call in calls {
        words.push(Bytes::new(call.0.len().to_string()));
        words.extend_from_slice(&call.0);
    }
    Command(words)
}

/// Returns the command that loads the script as a function.
pub(crate) fn load_function() -> Command {
    let mut command = Command::new("FUNCTION LOAD REPLACE");
    let code =
        format!("#!lua name=workload\nredis.register_function('run', function(KEYS, ARGV) {BODY} end)");
    command.0.push(Bytes::new(code));
    command
}

/// Like [`eval`], but calls the function of [`load_function`].
pub(crate) fn fcall(keys: &[&String], calls: &[Command]) -> Command {
    let mut command = eval(0, keys, calls);
    command.0.splice(..2, Command::new("FCALL run").0);
    command
}

/// Returns the reply to a command that [`eval`] has built. Each command that the script would call is passed to `execute`.
pub(super) fn run(eval: &Command, mut execute: impl FnMut(&Command) -> Reply) -> Reply {
    let mut rest = &eval.0[3 + integer(&eval.0[2]) as usize..];
    let mut replies = Vec::new();
    while let [length, tail @ ..] = rest {
        let call;
        (call, rest) = tail.split_at(integer(length) as usize);
        let is_command = *call[0] != *EXCEED_BUDGET.as_bytes();
        replies.push(match if is_command { execute(&Command(call.to_vec())) } else { Reply::Integer(0) } {
            // Lua has only floating-point numbers.
            Reply::Integer(number) => Reply::Integer(number as f64 as i64),
            other => other,
        });
    }
    Reply::Array(replies)
}
