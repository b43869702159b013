//! Loads and runs scripts and functions, and keeps their compiled code.

use crate::current_run::Compiled;
use crate::environment::Kind;
use crate::host::Host;
use crate::program::{Failure, Function, Library, Program, Script, Sha, sha};
use crate::shebang;
use crate::state::{Call, State};
use std::collections::btree_map::{BTreeMap, Entry};
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, Weak};
use wire::resp::Version;

const MEMORY_MAX_DEFAULT: usize = 1024 * 1024 * 1024;

/// The time limit for loading a library, in calls of `Host::tick`. A simple loop reaches it after about 30 ms. Redis allows 500 ms, but
/// this limit is lower because loading blocks a core.
const LOAD_TICKS_MAX: u32 = 1000;

/// The Lua states of one thread: one for scripts (`EVAL`) and one for functions (`FCALL`). Each is created at its first use.
#[derive(Debug)]
pub struct Interpreter {
    memory_max: usize,
    // A panic in the host unwinds the Lua stack in the same way as a Lua error, so the states remain usable afterwards.
    scripts: AssertUnwindSafe<Option<Scripts>>,
    libraries: AssertUnwindSafe<Option<Libraries>>,
}

#[derive(Debug)]
struct Scripts {
    compiled: BTreeMap<Sha, Compiled>,
    state: State,
}

#[derive(Debug)]
struct Libraries {
    /// The compiled libraries by name. One name can have several entries. For example, a new library is compiled before the caller can
    /// reject it for having the name of an existing library.
    compiled: BTreeMap<Box<str>, Vec<CompiledLibrary>>,
    /// The number of loads until the next sweep, which removes the compiled code of libraries that no longer exist.
    loads_until_sweep: usize,
    state: State,
}

#[derive(Debug)]
struct CompiledLibrary {
    library: Weak<Library>,
    /// The compiled functions, in the same order as [`Library::functions`].
    callbacks: Vec<Compiled>,
}

impl Default for Interpreter {
    fn default() -> Self {
        Self {
            memory_max: MEMORY_MAX_DEFAULT,
            scripts: AssertUnwindSafe(None),
            libraries: AssertUnwindSafe(None),
        }
    }
}

impl Interpreter {
    /// Limits the memory of each of the two Lua states. The default is 1 GiB. A script that needs more fails with "not enough memory".
    pub fn set_memory_max(&mut self, bytes: usize) {
        self.memory_max = bytes;
    }

    /// Returns the memory, in bytes, of the Lua state for scripts and of the Lua state for functions.
    pub fn memory(&self) -> (usize, usize) {
        (
            self.scripts.as_ref().map_or(0, |scripts| scripts.state.memory()),
            self.libraries.as_ref().map_or(0, |libraries| libraries.state.memory()),
        )
    }

    /// Frees the garbage of earlier scripts if that is quick, so that [`memory`](Self::memory) does not depend on the collector's phase.
    pub fn collect_garbage(&self) {
        self.scripts.iter().for_each(|scripts| scripts.state.collect_if_small());
    }

    /// Parses the shebang and compiles the script. On failure, it returns the complete text of the error reply.
    pub fn load_script(&mut self, body: &[u8]) -> Result<Arc<Script>, String> {
        let script = Script { flags: shebang::script_flags(body)?, sha: sha(body), body: body.into() };
        let Scripts { compiled, state } = self.scripts();
        compiled_script(compiled, state, &script)?;
        Ok(Arc::new(script))
    }

    /// Parses the shebang and runs the code that registers the functions. On failure, it returns the complete text of the error reply.
    ///
    /// The caller must check whether the names of the library and of its functions are already in use.
    pub fn load_library(&mut self, code: &[u8]) -> Result<Arc<Library>, String> {
        let name = shebang::library_name(code)?;
        let libraries = self.libraries();
        let (functions, callbacks) = libraries.register(code, LOAD_TICKS_MAX)?;
        let library = Arc::new(Library { name, code: code.into(), functions });
        libraries.insert(&library, callbacks);
        Ok(library)
    }

    /// Drops the compiled code of a script.
    pub fn forget_script(&mut self, sha: &Sha) {
        if let Some(scripts) = &mut *self.scripts {
            scripts.compiled.remove(sha);
            scripts.state.release_dropped();
        }
    }

    /// Closes the Lua state for scripts, which drops all compiled scripts.
    pub fn forget_scripts(&mut self) {
        *self.scripts = None;
    }

    /// Drops the compiled code of a library, and with it the values of the library's local variables.
    pub fn forget_library(&mut self, name: &str) {
        if let Some(libraries) = &mut *self.libraries {
            libraries.compiled.remove(name);
            libraries.state.release_dropped();
        }
    }

    /// Closes the Lua state for functions, which drops all compiled libraries.
    pub fn forget_libraries(&mut self) {
        *self.libraries = None;
    }

    /// Runs a program, and appends its reply in the given RESP `version`. If this interpreter has no compiled code for the
    /// program, for example because another interpreter loaded it, the program is compiled first.
    ///
    /// The run also counts as failed if the program returns `{err=...}`, or if the reply exceeds `reply_max` bytes. After a
    /// failure, `reply` may end with an incomplete reply, which the caller must remove.
    ///
    /// # Panics
    ///
    /// Panics if the index in `Program::Function` is out of range.
    pub fn run(
        &mut self,
        program: Program<'_>,
        keys: &[&[u8]],
        args: &[&[u8]],
        host: &mut dyn Host,
        version: Version,
        reply_max: usize,
        reply: &mut Vec<u8>,
    ) -> Result<(), Failure> {
        let call = |name| Call { name, keys, args, version, reply_max };
        match program {
            Program::Script(script) => {
                let Scripts { compiled, state } = self.scripts();
                let code = compiled_script(compiled, state, script).map_err(Failure::Error)?;
                let result = state.run(code, &call(&script.sha), host, reply);
                // A failed run can leave references to its arguments in the Lua state. The garbage collector then cannot free the
                // arguments. If memory use is high, close the state, so that the arguments cannot make later scripts run out
                // of memory.
                if result.is_err() && state.memory() > state.memory_max / 2 {
                    self.forget_scripts();
                }
                result
            }
            Program::Function(library, index) => {
                let libraries = self.libraries();
                let version = libraries.find_or_compile(library).map_err(Failure::Error)?;
                let code = &libraries.compiled[&library.name][version].callbacks[index];
                libraries.state.run(code, &call(library.functions[index].name.as_bytes()), host, reply)
            }
        }
    }

    fn scripts(&mut self) -> &mut Scripts {
        let create = || Scripts { compiled: BTreeMap::new(), state: State::new(Kind::Scripts) };
        let scripts = self.scripts.get_or_insert_with(create);
        scripts.state.memory_max = self.memory_max;
        scripts
    }

    fn libraries(&mut self) -> &mut Libraries {
        let create = || Libraries {
            compiled: BTreeMap::new(),
            loads_until_sweep: 0,
            state: State::new(Kind::Functions),
        };
        let libraries = self.libraries.get_or_insert_with(create);
        libraries.state.memory_max = self.memory_max;
        libraries
    }
}

fn compiled_script<'a>(
    compiled: &'a mut BTreeMap<Sha, Compiled>,
    state: &mut State,
    script: &Script,
) -> Result<&'a Compiled, String> {
    Ok(match compiled.entry(script.sha) {
        Entry::Occupied(entry) => entry.into_mut(),
        Entry::Vacant(entry) => {
            let code = state.compile(shebang::strip(&script.body));
            entry.insert(
                code.map_err(|message| format!("ERR Error compiling script (new function): {message}"))?,
            )
        }
    })
}

impl Libraries {
    /// Compiles and runs the code of a library, and returns its functions with their callbacks.
    fn register(&mut self, code: &[u8], ticks_max: u32) -> Result<(Vec<Function>, Vec<Compiled>), String> {
        let code = self.state.compile(shebang::strip(code));
        let code = code.map_err(|message| format!("ERR Error compiling function: {message}"))?;
        let registered = self.state.register(&code, ticks_max);
        drop(code);
        self.state.release_dropped();
        let registered = registered.map_err(|text| format!("ERR Error registering functions: {text}"))?;
        if registered.is_empty() {
            return Err("ERR No functions registered".into());
        }
        Ok(registered.into_iter().unzip())
    }

    /// Returns the index of `library` among the compiled libraries of its name.
    fn find_or_compile(&mut self, library: &Arc<Library>) -> Result<usize, String> {
        let is_same = |compiled: &CompiledLibrary| compiled.library.as_ptr() == Arc::as_ptr(library);
        if let Some(index) = self.compiled.get(&library.name).and_then(|all| all.iter().position(is_same)) {
            return Ok(index);
        }
        // Allow twice the usual number of ticks. The count varies slightly between runs, and a library that barely met the limit when it
        // was first loaded must not fail here.
        let (functions, callbacks) = self.register(&library.code, 2 * LOAD_TICKS_MAX)?;
        if !functions
            .iter()
            .map(|function| &function.name)
            .eq(library.functions.iter().map(|function| &function.name))
        {
            return Err(format!("ERR Library '{}' registers different functions each time", library.name));
        }
        Ok(self.insert(library, callbacks))
    }

    /// Keeps the callbacks of `library`, and returns its index among the compiled libraries of its name.
    fn insert(&mut self, library: &Arc<Library>, callbacks: Vec<Compiled>) -> usize {
        if self.loads_until_sweep == 0 {
            self.compiled.retain(|_, all| {
                all.retain(|compiled| compiled.library.strong_count() > 0);
                !all.is_empty()
            });
            self.loads_until_sweep = self.compiled.len() + 1;
        }
        self.loads_until_sweep -= 1;
        let all = self.compiled.entry(library.name.clone()).or_default();
        all.push(CompiledLibrary { library: Arc::downgrade(library), callbacks });
        all.len() - 1
    }
}
