//! Reads and creates values directly on the Lua stack. This is the only `unsafe` code of the crate.
//!
//! mlua creates a counted reference for each string and table, which takes longer than executing a simple command. The frequent conversions
//! use this module instead. mlua still owns the state, and still turns the errors and panics of native functions into Lua errors.
//!
//! Lua reports an error with `longjmp`, which must not skip a Rust destructor. Any operation that creates a value can fail, either at the
//! memory limit or in a finalizer. Two rules make these failures safe:
//!
//! - Reading uses only operations that neither fail nor run the garbage collector.
//! - A [`Builder`] only records [`Step`]s. [`execute`] performs them within `lua_pcall`, and owns no value that has a
//!   destructor. `execute` is the only Rust frame that a `longjmp` can skip.
//!
//! `RawLua` and the trait methods for the stack are public but undocumented parts of mlua. Check this module when mlua is upgraded.

#![allow(unsafe_code)]

use crate::current_run::OUT_OF_MEMORY;
use crate::errors::text_of;
use mlua::state::RawLua;
use mlua::{
    Error, FromLuaMulti, Function, IntoLua, IntoLuaMulti, Lua, MultiValue, RegistryKey, Result, Value, ffi,
};
use smallvec::SmallVec;
use std::cell::Cell;
use std::ffi::{c_int, c_void};

/// The number of stack slots that a native function can use without growing the stack. Lua guarantees `LUA_MINSTACK` free
/// slots for each frame, and mlua uses a few of them.
const FREE_SLOTS: c_int = ffi::LUA_MINSTACK - 4;

/// A builder performs at most this many steps in one protected call.
const STEPS_MAX: usize = 64;

/// The address of this variable is the key of [`execute`] in the registry.
static EXECUTE_KEY: u8 = 0;

fn execute_key() -> *const c_void {
    (&raw const EXECUTE_KEY).cast()
}

/// Prepares a new Lua state for the use of [`Builder`].
pub(crate) fn install(lua: &Lua) -> Result<()> {
    // SAFETY: `exec_raw` protects the closure, which owns nothing. Scripts cannot read the registry, so only `perform` calls `execute`.
    unsafe {
        lua.exec_raw((), |state| {
            ffi::lua_pushcfunction(state, execute);
            ffi::lua_rawsetp(state, ffi::LUA_REGISTRYINDEX, execute_key());
            // If an error handler fails, `lua_pcall` creates this message, at a point where it cannot catch errors any
            // more. Keep the string in the registry. Lua interns strings, so creating the message then needs no allocation and cannot fail.
            ffi::lua_pushstring(state, c"error in error handling".as_ptr());
            ffi::luaL_ref(state, ffi::LUA_REGISTRYINDEX);
        })
    }
}

/// Creates a native function that uses the stack. Its arguments are also converted to `A`, which may be `()`.
pub(crate) fn create_function<A: FromLuaMulti>(
    lua: &Lua,
    function: impl Fn(&Stack<'_>, A) -> Result<Built> + Send + 'static,
) -> Result<Function> {
    lua.create_function(move |lua, Counted(count, arguments)| {
        lua.exec_raw_lua(|raw| function(&Stack::new(lua, raw, count), arguments))
    })
}

/// Calls `body` with the stack of a Lua state that is not running any code, and empties the stack afterwards.
///
/// # Panics
///
/// Panics if the stack is not empty.
pub(crate) fn enter<R>(lua: &Lua, body: impl FnOnce(&mut Stack<'_>) -> R) -> R {
    lua.exec_raw_lua(|raw| {
        let mut stack = Stack::new(lua, raw, 0);
        assert_eq!(stack.top(), 0, "an idle state has an empty stack");
        let _restore = Restore(stack.state, 0);
        body(&mut stack)
    })
}

/// The current frame of the Lua stack. Its borrow of `RawLua` keeps the state alive and locked.
pub(crate) struct Stack<'l> {
    pub(crate) lua: &'l Lua,
    raw: &'l RawLua,
    state: *mut ffi::lua_State,
    /// The positions of the arguments of the native function.
    arguments: std::ops::Range<c_int>,
    /// The highest position that is known to be allocated.
    capacity: Cell<c_int>,
}

/// A value that stays on the stack for the lifetime `'s`.
#[derive(Clone, Copy)]
pub(crate) enum Item<'s> {
    Nil,
    Boolean(bool),
    Number(f64),
    String(&'s [u8]),
    Table(TableItem<'s>),
    /// The null pointer, which scripts know as `cjson.null`.
    Null,
    Function,
    Thread,
    UserData,
}

impl Item<'_> {
    /// Returns the name that Lua's `type` gives the value.
    pub(crate) fn type_name(self) -> &'static str {
        match self {
            Self::Nil => "nil",
            Self::Boolean(_) => "boolean",
            Self::Number(_) => "number",
            Self::String(_) => "string",
            Self::Table(_) => "table",
            Self::Function => "function",
            Self::Thread => "thread",
            Self::Null | Self::UserData => "userdata",
        }
    }
}

/// A table on the stack. Its methods ignore metatables. Their callbacks must not change the table.
#[derive(Clone, Copy)]
pub(crate) struct TableItem<'s> {
    stack: &'s Stack<'s>,
    position: c_int,
}

/// The number of values that a [`Builder`] has left on top of the stack. When a native function returns a `Built`, these values become its
/// results.
pub(crate) struct Built(c_int);

/// A guard that removes all values above a stack position when the guard is dropped.
struct Restore(*mut ffi::lua_State, c_int);

impl Drop for Restore {
    fn drop(&mut self) {
        // SAFETY: the position was the top of this frame earlier, and the items above it are no longer borrowed.
        unsafe { ffi::lua_settop(self.0, self.1) };
    }
}

impl<'l> Stack<'l> {
    fn new(lua: &'l Lua, raw: &'l RawLua, argument_count: c_int) -> Self {
        let state = raw.state();
        // SAFETY: the state is alive and locked.
        let top = unsafe { ffi::lua_gettop(state) };
        Self {
            lua,
            raw,
            state,
            arguments: top + 1 - argument_count..top + 1,
            capacity: Cell::new(top + FREE_SLOTS),
        }
    }

    /// Returns the arguments of the native function.
    pub(crate) fn arguments(&self) -> impl ExactSizeIterator<Item = Item<'_>> {
        self.arguments.clone().map(|position| self.item(position))
    }

    /// Returns the value on top of the stack. The item borrows the stack exclusively, so no builder can remove the value
    /// while the item is in use.
    pub(crate) fn last(&mut self) -> Item<'_> {
        match self.top() {
            0 => Item::Nil,
            top => self.item(top),
        }
    }

    /// Calls `body` to record steps in a builder, and performs them. The resulting values stay on the stack. If both a
    /// recorded step and `body` fail, the step's error is returned, because the step came first.
    #[inline]
    pub(crate) fn build<'a>(&self, body: impl FnOnce(&mut Builder<'_, 'a>) -> Result<()>) -> Result<Built> {
        let mut builder = Builder { stack: self, base: self.top(), count: 0, steps: SmallVec::new() };
        let result = body(&mut builder);
        builder.perform()?;
        result.map(|()| Built(builder.count))
    }

    /// Pushes one value. A number or a boolean needs no protected call.
    #[inline]
    pub(crate) fn push(&self, step: Step<'_>) -> Result<Built> {
        self.reserve()?;
        match step {
            // SAFETY: there is a free slot, and nothing is allocated.
            Step::Number(number) => unsafe { ffi::lua_pushnumber(self.state, number) },
            // SAFETY: there is a free slot, and nothing is allocated.
            Step::Boolean(value) => unsafe { ffi::lua_pushboolean(self.state, value.into()) },
            _ => return self.build(|builder| builder.add(step)),
        }
        Ok(Built(1))
    }

    fn top(&self) -> c_int {
        // SAFETY: the state is alive and locked.
        unsafe { ffi::lua_gettop(self.state) }
    }

    /// Returns the value at a position between 1 and the top. The caller must keep the value on the stack while the item is in use.
    #[inline]
    fn item(&self, position: c_int) -> Item<'_> {
        let state = self.state;
        // SAFETY: each value is read as its own type, so nothing is converted or allocated. Lua never moves or changes a string.
        unsafe {
            match ffi::lua_type(state, position) {
                ffi::LUA_TSTRING => {
                    let mut len = 0;
                    let start = ffi::lua_tolstring(state, position, &raw mut len);
                    Item::String(std::slice::from_raw_parts(start.cast(), len))
                }
                ffi::LUA_TNUMBER => Item::Number(ffi::lua_tonumber(state, position)),
                ffi::LUA_TTABLE => Item::Table(TableItem { stack: self, position }),
                ffi::LUA_TBOOLEAN => Item::Boolean(ffi::lua_toboolean(state, position) != 0),
                ffi::LUA_TNIL => Item::Nil,
                ffi::LUA_TLIGHTUSERDATA if ffi::lua_touserdata(state, position).is_null() => Item::Null,
                ffi::LUA_TFUNCTION => Item::Function,
                ffi::LUA_TTHREAD => Item::Thread,
                _ => Item::UserData,
            }
        }
    }

    /// Makes room for two more values, and returns the position of the top.
    #[inline]
    fn reserve(&self) -> Result<c_int> {
        let top = self.top();
        if top + 2 > self.capacity.get() {
            self.grow(top)?;
        }
        Ok(top)
    }

    #[cold]
    fn grow(&self, top: c_int) -> Result<()> {
        let limit = self.lua.set_memory_limit(0)?;
        // SAFETY: without a memory limit, this call raises no error.
        let has_grown = unsafe { ffi::lua_checkstack(self.state, FREE_SLOTS) } != 0;
        self.lua.set_memory_limit(limit)?;
        has_grown.then(|| self.capacity.set(top + FREE_SLOTS)).ok_or_else(|| Error::runtime("stack overflow"))
    }
}

impl TableItem<'_> {
    /// Returns the result of Lua's `#`.
    pub(crate) fn len(self) -> usize {
        // SAFETY: the position holds a table.
        unsafe { ffi::lua_objlen(self.stack.state, self.position) }
    }

    /// Calls `body` with the metatable, if there is one.
    pub(crate) fn with_metatable<R>(
        self,
        body: impl FnOnce(TableItem<'_>) -> Result<R>,
    ) -> Result<Option<R>> {
        let Self { stack, position } = self;
        let restore = Restore(stack.state, stack.reserve()?);
        // SAFETY: there is room for the metatable.
        let is_pushed = unsafe { ffi::lua_getmetatable(stack.state, position) } != 0;
        is_pushed.then(|| body(TableItem { stack, position: restore.1 + 1 })).transpose()
    }

    /// Calls `body` with the value at an index.
    #[inline]
    pub(crate) fn with_element<R>(self, index: c_int, body: impl FnOnce(Item<'_>) -> Result<R>) -> Result<R> {
        let Self { stack, position } = self;
        let restore = Restore(stack.state, stack.reserve()?);
        // SAFETY: the position holds a table, and there is room for the value.
        unsafe { ffi::lua_rawgeti_(stack.state, position, index) };
        body(stack.item(restore.1 + 1))
    }

    /// Calls `body` with each key and its value, in the order of `next`. Returns the number of entries.
    #[inline]
    pub(crate) fn for_each(self, mut body: impl FnMut(Item<'_>, Item<'_>) -> Result<()>) -> Result<usize> {
        let Self { stack, position } = self;
        let restore = Restore(stack.state, stack.reserve()?);
        let key = restore.1 + 1;
        let mut count = 0;
        // SAFETY: there is room for a key and a value.
        unsafe { ffi::lua_pushnil(stack.state) };
        // SAFETY: the position holds a table. The top is nil or the previous key, which is still in the table, so no error is raised.
        while unsafe { ffi::lua_next(stack.state, position) } != 0 {
            let _keep_key = Restore(stack.state, key);
            body(stack.item(key), stack.item(key + 1))?;
            count += 1;
        }
        Ok(count)
    }
}

/// An operation on the values of a [`Builder`].
#[derive(Clone, Copy)]
pub(crate) enum Step<'a> {
    Nil,
    /// Pushes the null pointer, which scripts know as `cjson.null`.
    Null,
    Boolean(bool),
    Number(f64),
    String(&'a [u8]),
    /// Pushes an array of strings.
    Strings(&'a [&'a [u8]]),
    /// Pushes an array of strings, numbers and booleans.
    Array(&'a [Step<'a>]),
    /// Pushes an empty table. The first field is its capacity for array elements, and the second is its capacity for other entries.
    Table(usize, usize),
    /// Pushes the value that is stored in Lua's registry under this key.
    Registered(&'a RegistryKey),
    /// Pops a value, and stores it at this index of the table below it.
    SetElement(usize),
    /// Pops a value and then a key, and stores them in the table below them.
    SetEntry,
    /// Moves the builder's top value below all of its other values.
    MoveToFront,
    /// Calls the builder's bottom value as a function, with all of the builder's other values as arguments. The function
    /// and the arguments are replaced by the call's first result.
    Call,
}

/// Creates values in batches of [`Step`]s. The steps cannot reach the values that were on the stack before.
pub(crate) struct Builder<'s, 'a> {
    stack: &'s Stack<'s>,
    /// The position below the first value.
    base: c_int,
    /// The number of values that the performed steps have left.
    count: c_int,
    steps: SmallVec<Step<'a>, STEPS_MAX>,
}

impl<'a> Builder<'_, 'a> {
    /// Adds a step. Steps are performed in batches, so a returned error may come from an earlier step.
    #[inline]
    pub(crate) fn add(&mut self, step: Step<'a>) -> Result<()> {
        if self.steps.len() == STEPS_MAX {
            self.perform()?;
        }
        self.steps.push(step);
        Ok(())
    }

    /// Pushes a value through mlua. This is slower than a step, but the value need not outlive the builder.
    pub(crate) fn add_value(&mut self, value: impl IntoLua) -> Result<()> {
        let value = value.into_lua(self.stack.lua)?;
        self.perform()?;
        self.reserve()?;
        // SAFETY: there are two free slots, as `push_value` requires.
        unsafe { self.stack.raw.push_value(&value) }?;
        self.count += 1;
        Ok(())
    }

    fn reserve(&self) -> Result<()> {
        assert_eq!(
            self.stack.reserve()?,
            self.base + self.count,
            "the builder's values are on top of the stack"
        );
        Ok(())
    }

    /// Performs the recorded steps. After an error, the builder has no values.
    fn perform(&mut self) -> Result<()> {
        if self.steps.is_empty() {
            return Ok(());
        }
        self.reserve()?;
        let (state, steps) = (self.stack.state, &self.steps[..]);
        // SAFETY: there are two free slots. Of these calls, only `lua_pcall` can allocate, and it catches all errors. Its
        // own error message needs no allocation, because `install` has stored that string in the registry. `steps` outlives
        // the call.
        let status = unsafe {
            ffi::lua_rawgetp(state, ffi::LUA_REGISTRYINDEX, execute_key());
            ffi::lua_insert(state, self.base + 1);
            ffi::lua_pushlightuserdata(state, (&raw const steps).cast_mut().cast());
            ffi::lua_pcall(state, self.count + 1, ffi::LUA_MULTRET, 0)
        };
        self.steps.clear();
        if status == ffi::LUA_OK {
            self.count = self.stack.top() - self.base;
            return Ok(());
        }
        self.count = 0;
        self.stack.reserve()?;
        // SAFETY: the error has replaced the builder's values. If it is a panic of a native function, mlua resumes the panic.
        Err(match unsafe { self.stack.raw.pop::<Value>() }? {
            _ if status == ffi::LUA_ERRMEM => Error::MemoryError(OUT_OF_MEMORY.into()),
            Value::String(message) => Error::runtime(text_of(&message.as_bytes())),
            Value::Error(error) => *error,
            _ => Error::runtime("execution failure"),
        })
    }
}

/// The Lua C function that performs a builder's steps. Its last argument points to the steps, and its other arguments are
/// the builder's values so far. It returns the values that remain after the steps.
///
/// # Safety
///
/// The last argument must be the address of a `&[Step]`. This function must never own a value with a destructor.
unsafe extern "C-unwind" fn execute(state: *mut ffi::lua_State) -> c_int {
    let size = |count: usize| c_int::try_from(count).unwrap_or(c_int::MAX);
    // SAFETY: each step adds at most one value, and uses at most one more slot meanwhile. The operands of each step are checked.
    unsafe {
        let steps = *ffi::lua_touserdata(state, -1).cast::<&[Step<'_>]>();
        ffi::lua_pop(state, 1);
        ffi::luaL_checkstack(state, size(steps.len()) + 1, c"too many values".as_ptr());
        let is_table =
            |depth: c_int| ffi::lua_gettop(state) >= depth && ffi::lua_type(state, -depth) == ffi::LUA_TTABLE;
        for step in steps {
            match *step {
                Step::Nil => ffi::lua_pushnil(state),
                Step::Null => ffi::lua_pushlightuserdata(state, std::ptr::null_mut()),
                Step::Boolean(value) => ffi::lua_pushboolean(state, value.into()),
                Step::Number(number) => ffi::lua_pushnumber(state, number),
                Step::String(bytes) => ffi::lua_pushlstring_(state, bytes.as_ptr().cast(), bytes.len()),
                Step::Strings(strings) => {
                    ffi::lua_createtable(state, size(strings.len()), 0);
                    for (index, bytes) in strings.iter().enumerate() {
                        ffi::lua_pushlstring_(state, bytes.as_ptr().cast(), bytes.len());
                        ffi::lua_rawseti_(state, -2, size(index + 1));
                    }
                }
                Step::Array(elements) => {
                    ffi::lua_createtable(state, size(elements.len()), 0);
                    for (index, element) in elements.iter().enumerate() {
                        match *element {
                            Step::String(bytes) => {
                                ffi::lua_pushlstring_(state, bytes.as_ptr().cast(), bytes.len())
                            }
                            Step::Number(number) => ffi::lua_pushnumber(state, number),
                            other => ffi::lua_pushboolean(state, matches!(other, Step::Boolean(true)).into()),
                        }
                        ffi::lua_rawseti_(state, -2, size(index + 1));
                    }
                }
                Step::Table(elements, entries) => ffi::lua_createtable(state, size(elements), size(entries)),
                Step::Registered(key) => ffi::lua_rawgeti_(state, ffi::LUA_REGISTRYINDEX, key.id()),
                Step::SetElement(index) if is_table(2) => ffi::lua_rawseti_(state, -2, size(index)),
                Step::SetEntry if is_table(3) => ffi::lua_rawset(state, -3),
                Step::MoveToFront if ffi::lua_gettop(state) > 0 => ffi::lua_insert(state, 1),
                Step::Call if ffi::lua_gettop(state) > 0 => {
                    ffi::lua_call(state, ffi::lua_gettop(state) - 1, 1)
                }
                _ => return ffi::luaL_error(state, c"a step lacks its operands".as_ptr()),
            }
        }
        ffi::lua_gettop(state)
    }
}

/// The number of a native function's arguments, and the arguments converted to `A`. The original values stay on the Lua stack.
struct Counted<A>(c_int, A);

impl<A: FromLuaMulti> FromLuaMulti for Counted<A> {
    fn from_lua_multi(_: MultiValue, _: &Lua) -> Result<Self> {
        unreachable!("mlua passes arguments on the stack")
    }

    unsafe fn from_stack_multi(count: c_int, raw: &RawLua) -> Result<Self> {
        // SAFETY: the caller guarantees that `count` values are on the stack.
        Ok(Self(count, unsafe { A::from_stack_multi(count, raw) }?))
    }
}

impl IntoLuaMulti for Built {
    fn into_lua_multi(self, _: &Lua) -> Result<MultiValue> {
        unreachable!("mlua takes results from the stack")
    }

    unsafe fn push_into_stack_multi(self, raw: &RawLua) -> Result<c_int> {
        // SAFETY: the state is alive and locked.
        assert!(self.0 <= unsafe { ffi::lua_gettop(raw.state()) }, "the results are on the stack");
        Ok(self.0)
    }
}
