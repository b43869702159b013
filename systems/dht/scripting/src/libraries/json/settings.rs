//! The settings of `cjson`, and the functions with which scripts read and change them. Each function changes the settings
//! whose arguments are not nil, and returns the settings' current values.

use crate::call::{Call, register};
use crate::errors::text_of;
use crate::libraries::limits::NESTING_MAX;
use mlua::{IntoLua, IntoLuaMulti, Lua, Result, Table, Value};
use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// A table is always encoded as an array if this field of its metatable is true.
pub(super) const ARRAY_MARKER: &str = "__is_cjson_array";

const PRECISION_MAX: usize = 14;
const INTEGER_MAX: usize = i32::MAX as usize;

/// The treatment of NaN and the infinities by the encoder.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum InvalidNumbers {
    Refuse,
    Allow,
    Null,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Settings {
    /// An array is too sparse if its highest index exceeds both `sparse_safe` and `sparse_ratio * entries`. A ratio of zero
    /// disables the check.
    pub(super) sparse_ratio: usize,
    pub(super) sparse_safe: usize,
    /// Whether an array that is too sparse is encoded as an object. Otherwise it is an error.
    pub(super) converts_sparse: bool,
    pub(super) encode_depth_max: usize,
    pub(super) decode_depth_max: usize,
    /// The number of significant digits.
    pub(super) precision: usize,
    pub(super) encode_invalid_numbers: InvalidNumbers,
    /// Whether the decoder accepts NaN, infinities, hexadecimal numbers, leading zeros and a plus sign.
    pub(super) decodes_invalid_numbers: bool,
    /// Whether decoded arrays get a metatable with [`ARRAY_MARKER`], as Redis 8 offers.
    pub(super) marks_arrays: bool,
    /// Scripts can read and change this setting, but it has no effect.
    keeps_buffer: bool,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            sparse_ratio: 2,
            sparse_safe: 10,
            converts_sparse: false,
            encode_depth_max: NESTING_MAX,
            decode_depth_max: NESTING_MAX,
            precision: PRECISION_MAX,
            encode_invalid_numbers: InvalidNumbers::Refuse,
            decodes_invalid_numbers: true,
            marks_arrays: false,
            keeps_buffer: true,
        }
    }
}

/// The settings that the functions of one instance of `cjson` share. The mutex is never contended. It is needed only
/// because a Lua state must be `Send`.
#[derive(Clone, Debug, Default)]
pub(crate) struct SharedSettings(Arc<Mutex<Settings>>);

impl SharedSettings {
    /// Restores the default settings, undoing any changes that a script has made.
    pub(crate) fn reset(&self) {
        *self.lock() = Settings::default();
    }

    pub(super) fn get(&self) -> Settings {
        *self.lock()
    }

    fn lock(&self) -> MutexGuard<'_, Settings> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn register_functions(&self, lua: &Lua, library: &Table) -> Result<()> {
        let integers: [(_, fn(&mut Settings) -> &mut usize, _); _] = [
            ("encode_max_depth", |settings| &mut settings.encode_depth_max, INTEGER_MAX),
            ("decode_max_depth", |settings| &mut settings.decode_depth_max, INTEGER_MAX),
            ("encode_number_precision", |settings| &mut settings.precision, PRECISION_MAX),
        ];
        let switches: [(_, fn(&mut Settings) -> &mut bool); _] = [
            ("encode_keep_buffer", |settings| &mut settings.keeps_buffer),
            ("decode_invalid_numbers", |settings| &mut settings.decodes_invalid_numbers),
            ("decode_array_with_array_mt", |settings| &mut settings.marks_arrays),
        ];
        for (name, field, max) in integers {
            self.register(lua, library, name, 1, move |call, settings| {
                set_integer(call, 1, field(settings), 1..=max)
            })?;
        }
        for (name, field) in switches {
            self.register(lua, library, name, 1, move |call, settings| set_switch(call, field(settings)))?;
        }
        self.register(lua, library, "encode_invalid_numbers", 1, set_invalid_numbers)?;
        self.register(lua, library, "encode_sparse_array", 3, |call, settings| {
            Ok((
                set_switch(call, &mut settings.converts_sparse)?,
                set_integer(call, 2, &mut settings.sparse_ratio, 0..=INTEGER_MAX)?,
                set_integer(call, 3, &mut settings.sparse_safe, 0..=INTEGER_MAX)?,
            ))
        })
    }

    fn register<R: IntoLuaMulti>(
        &self,
        lua: &Lua,
        library: &Table,
        name: &str,
        arguments_max: usize,
        update: impl Fn(&Call<'_>, &mut Settings) -> Result<R> + Send + 'static,
    ) -> Result<()> {
        let shared = self.clone();
        register(lua, library, name, move |call| {
            if call.arguments.len() > arguments_max {
                return Err(call.bad_argument(arguments_max + 1, "found too many arguments"));
            }
            update(&call, &mut shared.lock())
        })
    }
}

fn set_integer(
    call: &Call<'_>,
    position: usize,
    setting: &mut usize,
    range: RangeInclusive<usize>,
) -> Result<usize> {
    // Redis ignores the high 32 bits of the value. Its error always names argument 1, whichever argument is out of range.
    let value = call.integer_or(position, *setting as i64)? as u32 as usize;
    if !range.contains(&value) {
        return Err(call.bad_argument(
            1,
            format_args!("expected integer between {} and {}", range.start(), range.end()),
        ));
    }
    *setting = value;
    Ok(value)
}

fn set_switch(call: &Call<'_>, setting: &mut bool) -> Result<bool> {
    *setting = choice(call, &[false, true])?.unwrap_or(*setting);
    Ok(*setting)
}

fn set_invalid_numbers(call: &Call<'_>, settings: &mut Settings) -> Result<Value> {
    let setting = &mut settings.encode_invalid_numbers;
    *setting = choice(call, &[InvalidNumbers::Refuse, InvalidNumbers::Allow, InvalidNumbers::Null])?
        .unwrap_or(*setting);
    match setting {
        InvalidNumbers::Refuse => Ok(Value::Boolean(false)),
        InvalidNumbers::Allow => Ok(Value::Boolean(true)),
        InvalidNumbers::Null => "null".into_lua(call.lua),
    }
}

/// Returns the element of `values` that the first argument selects. "off" or false selects the first element, "on" or true selects the
/// second, and "null" selects the third if there is one.
fn choice<T: Copy>(call: &Call<'_>, values: &[T]) -> Result<Option<T>> {
    match call.optional(1) {
        None => Ok(None),
        Some(Value::Boolean(is_on)) => Ok(Some(values[usize::from(*is_on)])),
        Some(_) => {
            let text = call.bytes(1)?;
            let text = text_of(&text);
            let found = ["off", "on", "null"].into_iter().zip(values).find(|(name, _)| *name == text);
            let (_, value) =
                found.ok_or_else(|| call.bad_argument(1, format_args!("invalid option '{text}'")))?;
            Ok(Some(*value))
        }
    }
}
