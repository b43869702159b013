//! One Lua state, which compiles and runs code within a memory limit.
//!
//! The limit is set only while Lua code is compiled or executed. At other times there is no limit, because garbage
//! collection and updates of Lua's registry must succeed even if the state has reached the limit.

use crate::closure_cache;
use crate::conversion::to_resp::Encoder;
use crate::current_run::{self, Compiled, OUT_OF_MEMORY, Progress};
use crate::environment::{self, Kind};
use crate::errors::message_of;
use crate::host::{Host, Interrupt, TICK_INSTRUCTIONS};
use crate::libraries::SharedSettings;
use crate::location::Location;
use crate::program::{Failure, Function};
use crate::stack::{self, Stack, Step};
use mlua::{Error, HookTriggers, Lua, LuaOptions, RegistryKey, StdLib, VmState};
use std::borrow::Cow;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use wire::resp::Version;

/// The maximum length of source code, in bytes. The limit protects Lua's lexer, in which an integer would overflow on a
/// long-string delimiter (`[===[`) with a gigabyte of equals signs.
const SOURCE_BYTES_MAX: usize = 512 * 1024 * 1024;

/// The first byte of compiled Lua code.
const BYTECODE_MARK: u8 = 0x1b;

/// If there is less garbage than this, `collect_if_needed` leaves it to the incremental collector, unless the state is close to its
/// memory limit or has run out of memory.
const GARBAGE_BYTES_MIN: usize = 8 * 1024 * 1024;

/// The number of garbage collector steps after each compilation. Each step does as much work as Lua would do after
/// allocating a kilobyte.
const COLLECTOR_STEPS_PER_COMPILATION: usize = 3;

/// The arguments for one execution of a script or function.
pub(crate) struct Call<'a> {
    /// The digest of the script or the name of the function.
    pub(crate) name: &'a [u8],
    pub(crate) keys: &'a [&'a [u8]],
    pub(crate) args: &'a [&'a [u8]],
    pub(crate) version: Version,
    pub(crate) reply_max: usize,
}

#[derive(Debug)]
pub(crate) struct State {
    /// The function `run` of `environment/sandbox.lua`, through which all code is called.
    entry: RegistryKey,
    lua: Lua,
    json_settings: SharedSettings,
    kind: Kind,
    pub(crate) memory_max: usize,
    /// The bytes in use after the last full collection.
    live_bytes: AtomicUsize,
}

impl State {
    pub(crate) fn new(kind: Kind) -> Self {
        let create = || {
            // With this option, scripts cannot catch a panic, and `xpcall` passes its extra arguments to the function that it calls.
            let options = LuaOptions::new().catch_rust_panics(false);
            let lua = Lua::new_with(StdLib::TABLE | StdLib::STRING | StdLib::MATH, options)?;
            let json_settings = SharedSettings::default();
            let entry = lua.create_registry_value(environment::install(&lua, kind, &json_settings)?)?;
            lua.set_global_hook(HookTriggers::new().every_nth_instruction(TICK_INSTRUCTIONS), |lua, _| {
                current_run::charge(lua, TICK_INSTRUCTIONS as usize).map(|()| VmState::Continue)
            })?;
            lua.gc_collect()?;
            mlua::Result::Ok(Self {
                entry,
                live_bytes: lua.used_memory().into(),
                lua,
                json_settings,
                kind,
                memory_max: usize::MAX,
            })
        };
        create().expect("the environment depends on no input and has no memory limit yet")
    }

    pub(crate) fn memory(&self) -> usize {
        self.lua.used_memory()
    }

    /// Collects all garbage, if the heap is so small that this takes well under a millisecond.
    pub(crate) fn collect_if_small(&self) {
        const SMALL_MAX: usize = 256 * 1024;
        if self.memory() <= SMALL_MAX && self.memory() != self.live_bytes.load(Relaxed) {
            self.collect();
        }
    }

    /// Compiles source code. On failure, it returns Lua's error message.
    pub(crate) fn compile(&mut self, source: &[u8]) -> Result<Compiled, String> {
        if source.len() > SOURCE_BYTES_MAX {
            return Err("the source code is too long".into());
        }
        // Bytecode must never be loaded. With a space in front, Lua treats the bytecode as source text and rejects it.
        let text = match source {
            [BYTECODE_MARK, ..] => Cow::Owned([b" ", source].concat()),
            _ => Cow::Borrowed(source),
        };
        let function = self.with_limit(|| {
            let load = |text: &[u8]| self.lua.load(text).set_name(self.kind.chunk_name()).into_function();
            let original = load(&text)?;
            // The code of a library runs only once, so it has no closures to reuse.
            let rewritten = if self.kind == Kind::Scripts { closure_cache::rewrite(&text) } else { None };
            Ok(rewritten.and_then(|text| load(&text).ok()?.call(()).ok()).unwrap_or(original))
        });
        let function = function.and_then(|function| self.lua.create_registry_value(function));
        // The parser leaves garbage, but gives the collector few chances to run.
        for _ in 0..COLLECTOR_STEPS_PER_COMPILATION {
            let _ = self.lua.gc_step();
        }
        self.collect_if_needed(matches!(function, Err(Error::MemoryError(_))));
        let last_line = 1 + memchr::memchr_iter(b'\n', source.trim_ascii_end()).count();
        Ok(Compiled { function: function.map_err(|error| message_of(&error))?, last_line })
    }

    /// Lets the collector free the functions whose [`Compiled`] has been dropped.
    pub(crate) fn release_dropped(&self) {
        self.lua.expire_registry_values();
    }

    /// Runs the code of a library for at most `ticks_max` calls of `Host::tick`, and returns the functions that it registers.
    pub(crate) fn register(
        &mut self,
        code: &Compiled,
        ticks_max: u32,
    ) -> Result<Vec<(Function, Compiled)>, String> {
        let mut progress = self.start(code);
        progress.registered = Some(Vec::new());
        let outcome = current_run::enter(&mut Loader { ticks_left: ticks_max }, &mut progress, || {
            stack::enter(&self.lua, |stack| self.call(stack, code, &[]))
        });
        let outcome = outcome.map_err(|error| message_of(&error));
        self.collect_if_needed(outcome.as_ref().is_err_and(|message| message == OUT_OF_MEMORY));
        match (outcome, progress.error) {
            _ if progress.interrupted.is_some() => Err("ERR FUNCTION LOAD timeout".into()),
            (Ok(()), _) => Ok(progress.registered.unwrap_or_default()),
            (Err(_), Some((text, _))) => Err(text),
            (Err(message), None) => Err(format!("ERR {message}")),
        }
    }

    /// Runs a script or a function, and appends its reply.
    pub(crate) fn run(
        &mut self,
        code: &Compiled,
        call: &Call<'_>,
        host: &mut dyn Host,
        reply: &mut Vec<u8>,
    ) -> Result<(), Failure> {
        let mut progress = self.start(code);
        let outcome = current_run::enter(host, &mut progress, || self.call_and_reply(code, call, reply));
        let text = match (outcome, progress.interrupted, progress.error) {
            (_, Some(location), _) => {
                self.collect_if_needed(false);
                return Err(Failure::Interrupted { location: location.suffix(call.name) });
            }
            (Ok(text), ..) => text,
            (Err(_), _, Some((text, location))) => Some(format!("{text} {}", location.suffix(call.name))),
            // Lua calls no message handler if there is not enough memory or stack space to run the handler.
            (Err(error), ..) => Some(format!(
                "ERR Error running script {}, {}",
                String::from_utf8_lossy(call.name),
                message_of(&error)
            )),
        };
        self.collect_if_needed(text.as_ref().is_some_and(|text| text.contains(OUT_OF_MEMORY)));
        text.map_or(Ok(()), |text| Err(Failure::Error(text)))
    }

    fn start(&self, code: &Compiled) -> Progress {
        self.json_settings.reset();
        Progress::new(Location::new(self.kind.chunk_name(), code.last_line), self.memory_max)
    }

    /// Runs `code` and appends its reply to `out`. If the script returns a table `{err=...}`, nothing is appended, and the
    /// error's text is returned instead.
    fn call_and_reply(
        &self,
        code: &Compiled,
        call: &Call<'_>,
        out: &mut Vec<u8>,
    ) -> mlua::Result<Option<String>> {
        let lua = &self.lua;
        stack::enter(lua, |stack| {
            self.call(stack, code, &[call.keys, call.args])?;
            let end_max = out.len().saturating_add(call.reply_max);
            let script_version = current_run::with(|run| run.progress.version);
            let mut encoder =
                Encoder { lua, out, end_max, version: call.version, script_version, error: None };
            encoder.write(stack.last(), 0)?;
            Ok(encoder.error)
        })
    }

    /// Calls `code` through the sandbox's `run` function, and leaves the result on the stack. Each of `lists` (the keys and
    /// the arguments) is passed as a table of strings.
    fn call(&self, stack: &Stack<'_>, code: &Compiled, lists: &[&[&[u8]]]) -> mlua::Result<()> {
        let result = self.with_limit(|| {
            stack.build(|builder| {
                builder.add(Step::Registered(&self.entry))?;
                builder.add(Step::Registered(&code.function))?;
                lists.iter().try_for_each(|list| builder.add(Step::Strings(list)))?;
                builder.add(Step::Call)
            })
        });
        result.map(drop)
    }

    fn with_limit<R>(&self, body: impl FnOnce() -> mlua::Result<R>) -> mlua::Result<R> {
        // For mlua, zero means that there is no limit.
        self.lua.set_memory_limit(self.memory_max.max(1))?;
        let result = body();
        self.lua.set_memory_limit(0)?;
        result
    }

    /// Runs a full garbage collection if the state has run out of memory, or if its memory use has grown a lot since the last one.
    ///
    /// Lua 5.1 does not run its collector when an allocation fails, nor while no code is executing. Without a full
    /// collection, the garbage of one script could stay for a long time and make later scripts fail.
    fn collect_if_needed(&mut self, is_out_of_memory: bool) {
        let threshold = (4 * self.live_bytes.load(Relaxed) + GARBAGE_BYTES_MIN)
            .min(self.live_bytes.load(Relaxed).midpoint(self.memory_max));
        if is_out_of_memory || self.memory() > threshold {
            self.collect();
        }
    }

    fn collect(&self) {
        // Only a finalizer could fail, and scripts cannot create any.
        let _ = self.lua.gc_collect();
        self.live_bytes.store(self.memory(), Relaxed);
    }
}

/// The host that is used while a library is being loaded. It executes no commands, limits the loading time, and discards log messages.
struct Loader {
    ticks_left: u32,
}

impl Host for Loader {
    fn call(&mut self, _: &[&[u8]], _: Version) -> Result<&[u8], Interrupt> {
        Err(Interrupt)
    }

    fn tick(&mut self) -> Result<(), Interrupt> {
        self.ticks_left = self.ticks_left.checked_sub(1).ok_or(Interrupt)?;
        Ok(())
    }

    fn is_permitted(&mut self, _: &[&[u8]]) -> Result<bool, &'static str> {
        Ok(false)
    }

    fn log(&mut self, _: u8, _: &[u8]) {}

    fn random_seed(&mut self) -> u64 {
        0
    }
}
