//! Converts between RESP and Lua values, by the rules of Redis.

pub(crate) mod to_lua;
pub(crate) mod to_resp;
pub(crate) mod words;

/// Converts a number to an integer as a C cast does on x86-64: the fraction is dropped, and NaN and numbers out of range
/// become `i64::MIN`.
pub(crate) fn truncate(number: f64) -> i64 {
    if number < -(i64::MIN as f64) { number as i64 } else { i64::MIN }
}
