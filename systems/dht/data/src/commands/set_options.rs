//! The options that SET, GETEX, MSETEX and DELEX share.

use crate::commands::args::{Args, TIME_OPTIONS, TimeUnit};
use crate::keyspace::expiry_at;
use crate::protocol::errors::{Error, Result};
use state::Expiry;
use twox_hash::XxHash3_64;

/// The length of a digest in hexadecimal digits.
const DIGEST_LENGTH: usize = 16;

/// The result of DIGEST.
pub(super) fn digest(value: &[u8]) -> String {
    format!("{:016x}", XxHash3_64::oneshot(value))
}

/// A comparison of the current value with an argument.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Comparison {
    is_digest: bool,
    pub(super) wants_equal: bool,
}

pub(super) const COMPARISONS: &[(&str, Comparison)] = &[
    ("IFEQ", Comparison { is_digest: false, wants_equal: true }),
    ("IFNE", Comparison { is_digest: false, wants_equal: false }),
    ("IFDEQ", Comparison { is_digest: true, wants_equal: true }),
    ("IFDNE", Comparison { is_digest: true, wants_equal: false }),
];

impl Comparison {
    pub(super) fn holds(self, value: &[u8], argument: &[u8]) -> Result<bool> {
        if self.is_digest && argument.len() != DIGEST_LENGTH {
            return Err("ERR must be exactly 16 hexadecimal characters".into());
        }
        let is_equal = if self.is_digest {
            digest(value).as_bytes().eq_ignore_ascii_case(argument)
        } else {
            value == argument
        };
        Ok(is_equal == self.wants_equal)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Condition {
    Absent,
    Present,
    Compare(Comparison),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ExpiryOption {
    Keep,
    Persist,
    Time(TimeUnit),
}

/// The command whose options are parsed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Syntax {
    Set,
    GetEx,
    MSetEx,
}

/// The options that were given. `condition` and `expiry` each include the index of the option's argument, if the option takes one.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct SetOptions {
    pub(super) condition: Option<(Condition, usize)>,
    expiry: Option<(ExpiryOption, usize)>,
    pub(super) returns_old: bool,
}

impl SetOptions {
    /// Parses the words from `index` on. As in Redis, an option may be repeated.
    pub(super) fn parse(args: &Args<'_>, mut index: usize, syntax: Syntax) -> Result<Self> {
        let mut options = Self::default();
        while index < args.len() {
            let has_argument = index + 1 < args.len();
            let presence = args.choice(index, &[("NX", Condition::Absent), ("XX", Condition::Present)]);
            if let Some(unit) = args.choice(index, TIME_OPTIONS).filter(|_| has_argument) {
                index += 1;
                choose(&mut options.expiry, ExpiryOption::Time(unit), index)?;
            } else if let Some(condition) = presence.filter(|_| syntax != Syntax::GetEx) {
                choose(&mut options.condition, condition, index)?;
            } else if args.is(index, "KEEPTTL") && syntax != Syntax::GetEx {
                choose(&mut options.expiry, ExpiryOption::Keep, index)?;
            } else if args.is(index, "PERSIST") && syntax == Syntax::GetEx {
                choose(&mut options.expiry, ExpiryOption::Persist, index)?;
            } else if args.is(index, "GET") && syntax == Syntax::Set {
                options.returns_old = true;
            } else if let Some(comparison) =
                args.choice(index, COMPARISONS).filter(|_| has_argument && syntax == Syntax::Set)
            {
                index += 1;
                choose(&mut options.condition, Condition::Compare(comparison), index)?;
            } else {
                return Err(Error::SYNTAX);
            }
            index += 1;
        }
        Ok(options)
    }

    /// Returns the expiry that was given. The time is parsed here instead of in `parse`, because a syntax error in a later option must be
    /// reported in preference to an invalid time.
    pub(super) fn expiry(&self, args: &Args<'_>, now_ms: i64) -> Result<Option<Expiry>> {
        Ok(Some(match self.expiry {
            None => return Ok(None),
            Some((ExpiryOption::Keep, _)) => Expiry::Keep,
            Some((ExpiryOption::Persist, _)) => Expiry::Never,
            Some((ExpiryOption::Time(unit), index)) => {
                Expiry::At(expiry_at(args.positive_time_ms(index, unit, now_ms)?))
            }
        }))
    }
}

/// Records one of several mutually exclusive options. Fails if a different one was recorded before.
fn choose<T: PartialEq>(chosen: &mut Option<(T, usize)>, option: T, index: usize) -> Result {
    if chosen.as_ref().is_some_and(|(earlier, _)| *earlier != option) {
        return Err(Error::SYNTAX);
    }
    *chosen = Some((option, index));
    Ok(())
}
