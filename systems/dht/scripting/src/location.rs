//! Finds the line of a script at which an error happened.
//!
//! Some standard functions are wrapped by the sandbox, which is our own Lua code in `environment/sandbox.lua`. The sandbox's stack frames
//! are skipped, so that errors report the script's line.

use mlua::Lua;
use std::borrow::Cow;

/// The chunk name of the sandbox's Lua code. Lua omits the `=` in messages.
pub(crate) const SANDBOX_CHUNK: &str = "=sandbox";

/// The number of stack frames that are searched for a line of the script.
const FRAMES_MAX: usize = 32;

/// A line of Lua code.
#[derive(Clone, Debug)]
pub(crate) struct Location {
    /// The chunk name, such as `@user_script`.
    chunk: Cow<'static, str>,
    /// The chunk name as messages show it, such as `user_script`.
    label: Cow<'static, str>,
    line: usize,
}

enum Frame {
    Script(Location),
    Sandbox,
    Native,
    /// A function that a tail call has removed from the stack.
    Replaced,
}

impl Frame {
    fn into_location(self) -> Option<Location> {
        match self {
            Frame::Script(location) => Some(location),
            Frame::Sandbox | Frame::Native | Frame::Replaced => None,
        }
    }
}

impl Location {
    /// Returns a line of the chunk called `chunk`, which starts with `@`.
    pub(crate) fn new(chunk: &'static str, line: usize) -> Self {
        Self { chunk: chunk.into(), label: chunk[1..].into(), line }
    }

    /// Returns the innermost line of the script that is on the stack.
    pub(crate) fn current(lua: &Lua) -> Option<Self> {
        frames(lua, 0).find_map(Frame::into_location)
    }

    /// Returns the line of the script that called the running native function. Returns `None` if the caller is another native function or
    /// the sandbox.
    pub(crate) fn of_caller(lua: &Lua) -> Option<Self> {
        frames(lua, 1).next()?.into_location()
    }

    /// Returns the text with which Lua starts a message, such as `user_script:1: `.
    pub(crate) fn prefix(&self) -> String {
        format!("{}:{}: ", self.label, self.line)
    }

    /// Returns the text with which Redis ends an error of the script or function called `name`.
    pub(crate) fn suffix(&self, name: &[u8]) -> String {
        format!("script: {}, on {}:{}.", String::from_utf8_lossy(name), self.chunk, self.line)
    }
}

/// Returns whether the function at `level` of the stack was called by the script, and not by a native function such as `pcall`.
pub(crate) fn is_called_by_script(lua: &Lua, level: usize) -> bool {
    let caller = frames(lua, level + 1).find(|frame| !matches!(frame, Frame::Sandbox));
    matches!(caller, Some(Frame::Script(_) | Frame::Replaced))
}

/// If a message starts with a location in the sandbox's code, returns the rest of the message.
pub(crate) fn strip_sandbox_prefix(message: &[u8]) -> Option<&[u8]> {
    let rest = message.strip_prefix(&SANDBOX_CHUNK.as_bytes()[1..])?.strip_prefix(b":")?;
    let digits = rest.iter().take_while(|byte| byte.is_ascii_digit()).count();
    rest[digits..].strip_prefix(b": ")
}

fn frames(lua: &Lua, first_level: usize) -> impl Iterator<Item = Frame> {
    (first_level..FRAMES_MAX).map_while(|level| {
        lua.inspect_stack(level, |frame| {
            let source = frame.source();
            let owned = |text: Option<Cow<'_, str>>| Cow::Owned(text.unwrap_or_default().into_owned());
            match source.what {
                "C" => Frame::Native,
                "tail" => Frame::Replaced,
                _ if source.source.as_deref() == Some(SANDBOX_CHUNK) => Frame::Sandbox,
                _ => Frame::Script(Location {
                    chunk: owned(source.source),
                    label: owned(source.short_src),
                    line: frame.current_line().unwrap_or_default(),
                }),
            }
        })
    })
}
