//! The arguments that the pop commands of lists and of sorted sets have in common.

use crate::commands::args::Args;
use crate::commands::score::parse_score;
use crate::keyspace::waiters::Condition;
use crate::protocol::errors::{Error, Result};
use crate::values::Type;
use core::ops::Range;
use core::time::Duration;

/// The arguments `numkeys key … end [COUNT count]` of LMPOP, ZMPOP and their blocking forms.
#[derive(Debug)]
pub(super) struct MultiPop<E> {
    pub(super) keys: Range<usize>,
    pub(super) end: E,
    pub(super) count: usize,
}

impl<E: Copy> MultiPop<E> {
    /// Parses the arguments, starting with `numkeys` at the index `first`.
    pub(super) fn parse(args: &Args<'_>, first: usize, ends: &[(&str, E)]) -> Result<Self> {
        let key_count = args.count(first, 1, "ERR numkeys should be greater than 0")?;
        let keys = first + 1..key_count.saturating_add(first + 1);
        let end = args.choice(keys.end, ends).ok_or(Error::SYNTAX)?;
        let has_count = args.is(keys.end + 1, "COUNT") && keys.end + 2 < args.len();
        let count =
            if has_count { args.count(keys.end + 2, 1, "ERR count should be greater than 0")? } else { 1 };
        if args.len() != keys.end + if has_count { 3 } else { 1 } {
            return Err(Error::SYNTAX);
        }
        Ok(Self { keys, end, count })
    }
}

/// Returns the condition of a command that waits for elements of the type `wanted`. `timeout` is in seconds, and 0 means no timeout.
pub(super) fn condition(keys: Range<usize>, wanted: Type, timeout: &[u8], now_ms: i64) -> Result<Condition> {
    let seconds = parse_score(timeout).ok_or("ERR timeout is not a float or out of range")?;
    let timeout_ms = (seconds * 1000.0).ceil();
    if timeout_ms < 0.0 {
        return Err("ERR timeout is negative".into());
    }
    if timeout_ms >= (i64::MAX - now_ms) as f64 {
        return Err("ERR timeout is out of range".into());
    }
    let timeout = (timeout_ms > 0.0).then(|| Duration::from_millis(timeout_ms as u64));
    Ok(Condition { keys, destination: None, wanted: Some(wanted), timeout, errand: None })
}
