//! Retries by exception type.
//!
//! The service never unpickles an exception. A slot therefore reports the names of the exception's class and of all its base classes, and
//! the task's owner compares them with the names in the function's settings. Every list of names has one name on each line.
//!
//! An application's task can also request a retry, whatever its options are. Its slot then reports `retry MILLISECONDS` instead of names.
//! If the task has changed its arguments, the new payload follows, wrapped in the same opcodes.

use crate::encoding::BodyReader;
use core::time::Duration;

pub(crate) const RETRY_REQUEST: &str = "retry ";

/// The longest delay that a task can request. The client and `shared_store/lua/attempts.lua` have the same limit.
const REQUESTED_DELAY_MAX: Duration = Duration::from_secs(365 * 24 * 3600);

/// The opcodes PROTO 4 and BINBYTES, with which `python/exception_classes.py` begins the names. POP follows the names.
const CLASSES_OPENING: &[u8] = b"\x80\x04B";

const TIMEOUT_CLASSES: &str =
    "builtins.TimeoutError\nbuiltins.OSError\nbuiltins.Exception\nbuiltins.BaseException";
/// The classes of any other failure that the function did not raise, such as a crash.
const OTHER_CLASSES: &str = "builtins.Exception\nbuiltins.BaseException";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct RetryFilter {
    /// The classes that are retried. If the list is empty, all classes are.
    pub retry_on: Box<str>,
    /// The classes that are never retried.
    pub dont_retry_on: Box<str>,
}

impl RetryFilter {
    pub(crate) fn is_empty(&self) -> bool {
        self.retry_on.is_empty() && self.dont_retry_on.is_empty()
    }

    /// Whether an exception with these classes may be retried. A name without a dot matches a class of any module. `may_retry` in
    /// `shared_store/lua/attempts.lua` must agree with this method.
    pub(crate) fn allows(&self, classes: &str) -> bool {
        let has =
            |name: &str| classes.lines().any(|class| class == name || class.rsplit('.').next() == Some(name));
        (self.retry_on.is_empty() || self.retry_on.lines().any(has)) && !self.dont_retry_on.lines().any(has)
    }
}

/// If the reported `classes` are a request for a retry, returns its delay.
pub(crate) fn requested_delay(classes: &str) -> Option<Duration> {
    Some(Duration::from_millis(classes.strip_prefix(RETRY_REQUEST)?.parse().ok()?).min(REQUESTED_DELAY_MAX))
}

/// Returns the payload with which a task wants to be retried, given the two parts that `split_classes` has returned.
pub(crate) fn requested_payload<'a>(classes: &str, exception: &'a [u8]) -> Option<&'a [u8]> {
    requested_delay(classes).and(split_prefix(exception)).map(|(payload, _)| payload)
}

fn split_prefix(pickle: &[u8]) -> Option<(&[u8], &[u8])> {
    let mut rest = BodyReader(pickle.strip_prefix(CLASSES_OPENING)?);
    Some((rest.bytes().ok()?, rest.0.strip_prefix(b"0")?))
}

/// Splits the exception in a worker's report into the names of its classes and its pickle.
pub(crate) fn split_classes(exception: &[u8], is_timeout: bool) -> (&str, &[u8]) {
    let reported =
        split_prefix(exception).and_then(|(classes, rest)| Some((str::from_utf8(classes).ok()?, rest)));
    reported.unwrap_or((if is_timeout { TIMEOUT_CLASSES } else { OTHER_CLASSES }, exception))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn incomplete_names_leave_the_exception_unchanged() {
        let exception = b"\x80\x04B\x03\0\0\0a.B0pickle";
        assert_eq!(split_classes(exception, false), ("a.B", &b"pickle"[..]));
        for end in 0..=10 {
            assert_eq!(split_classes(&exception[..end], false), (OTHER_CLASSES, &exception[..end]));
        }
    }
}
