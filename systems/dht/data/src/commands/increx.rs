//! INCREX, which increments a number within bounds and sets its expiry.

use crate::commands::args::{Args, TIME_OPTIONS, TimeUnit};
use crate::commands::row::*;
use crate::config::keyspace_events::Class;
use crate::keyspace::{Keyspace, expiry_at};
use crate::protocol::errors::{Error, Result};
use crate::protocol::reply::Reply;
use crate::values::long_double::LongDouble;
use state::{Expiry, Value};
use wire::resp::{Version, integer};

#[rustfmt::skip]
pub(super) const FAMILY: Family = Family { group: "string", categories: &["string"], commands: &[
    on_keys("increx", -2, WRITE | DENYOOM | FAST, READS_AND_UPDATES, increx, "Increments a number within bounds, and sets its expiry."),
]};

#[derive(Default)]
struct Options<'r> {
    /// The increment, and whether it is a float.
    by: Option<(&'r [u8], bool)>,
    lower: Option<&'r [u8]>,
    upper: Option<&'r [u8]>,
    /// SATURATE: a result beyond a bound becomes that bound. Otherwise the key stays unchanged.
    saturates: bool,
    /// The unit and the index of a time, or `Some(None)` for PERSIST.
    expiry: Option<Option<(TimeUnit, usize)>>,
    /// ENX: an existing expiry is kept.
    keeps_expiry: bool,
}

impl<'r> Options<'r> {
    fn parse(args: &Args<'r>) -> Result<Self> {
        let mut options = Self::default();
        let mut index = 2;
        while index < args.len() {
            let mut length = 2;
            let is_repeated = match (args.get(index + 1), args.choice(index, TIME_OPTIONS)) {
                (Some(_), Some(unit)) => options.expiry.replace(Some((unit, index + 1))).is_some(),
                (Some(word), _) if args.is(index, "BYINT") => options.by.replace((word, false)).is_some(),
                (Some(word), _) if args.is(index, "BYFLOAT") => options.by.replace((word, true)).is_some(),
                (Some(word), _) if args.is(index, "LBOUND") => options.lower.replace(word).is_some(),
                (Some(word), _) if args.is(index, "UBOUND") => options.upper.replace(word).is_some(),
                _ => {
                    length = 1;
                    match () {
                        () if args.is(index, "SATURATE") => core::mem::replace(&mut options.saturates, true),
                        () if args.is(index, "ENX") => core::mem::replace(&mut options.keeps_expiry, true),
                        () if args.is(index, "PERSIST") => options.expiry.replace(None).is_some(),
                        () => return Err(Error::SYNTAX),
                    }
                }
            };
            if is_repeated || (options.keeps_expiry && options.expiry == Some(None)) {
                return Err(Error::SYNTAX);
            }
            index += length;
        }
        if options.keeps_expiry && options.expiry.is_none() {
            return Err("ERR ENX flag requires an expiration".into());
        }
        Ok(options)
    }
}

/// The arithmetic of INCREX, for integers and for floats.
trait Number: Copy + Default + PartialOrd {
    const EVENT: &str;
    /// The end of the error about an argument that cannot be parsed.
    const INVALID: &str;
    const INVALID_VALUE: Error;
    /// The bounds if none are given.
    const LIMITS: [Self; 2];

    fn parse(text: &[u8]) -> Option<Self>;
    fn is_finite(self) -> bool;
    /// Returns `None` if the result cannot be represented.
    fn plus(self, other: Self) -> Option<Self>;
    fn minus(self, other: Self) -> Option<Self>;
    fn text(self) -> String;
    fn write(self, reply: &mut Reply<'_>);
}

impl Number for i64 {
    const EVENT: &str = "incrby";
    const INVALID: &str = "is not an integer or out of range";
    const INVALID_VALUE: Error = Error::NOT_AN_INTEGER;
    const LIMITS: [Self; 2] = [Self::MIN, Self::MAX];

    fn parse(text: &[u8]) -> Option<Self> {
        integer(text)
    }

    fn is_finite(self) -> bool {
        true
    }

    fn plus(self, other: Self) -> Option<Self> {
        self.checked_add(other)
    }

    fn minus(self, other: Self) -> Option<Self> {
        self.checked_sub(other)
    }

    fn text(self) -> String {
        self.to_string()
    }

    fn write(self, reply: &mut Reply<'_>) {
        reply.integer(self);
    }
}

impl Number for LongDouble {
    const EVENT: &str = "incrbyfloat";
    const INVALID: &str = "is not a valid float";
    const INVALID_VALUE: Error = Error::NOT_A_FLOAT;
    const LIMITS: [Self; 2] = [Self::MAX.negated(), Self::MAX];

    fn parse(text: &[u8]) -> Option<Self> {
        Self::parse(text)
    }

    fn is_finite(self) -> bool {
        Self::is_finite(self)
    }

    fn plus(self, other: Self) -> Option<Self> {
        Self::plus(self, other)
    }

    fn minus(self, other: Self) -> Option<Self> {
        Self::plus(self, other.negated())
    }

    fn text(self) -> String {
        Self::text(self)
    }

    fn write(self, reply: &mut Reply<'_>) {
        match reply.version() {
            Version::Two => reply.bulk(self.text().as_bytes()),
            Version::Three => reply.bytes_mut().extend(format!(",{}\r\n", self.text()).bytes()),
        }
    }
}

fn increx(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let options = Options::parse(args)?;
    match options.by {
        Some((by, true)) => increment::<LongDouble>(args, &options, by, keyspace, reply),
        by => increment::<i64>(args, &options, by.map_or(b"1", |(by, _)| by), keyspace, reply),
    }
}

fn increment<N: Number>(
    args: &Args<'_>,
    options: &Options<'_>,
    by: &[u8],
    keyspace: &mut Keyspace<'_>,
    reply: &mut Reply<'_>,
) -> Result {
    let parse = |name: &str, word| N::parse(word).ok_or_else(|| format!("ERR {name} {}", N::INVALID));
    let by = parse("Increment", by)?;
    if !by.is_finite() {
        return Err("ERR BYFLOAT increment cannot be Infinity".into());
    }
    let lower = options.lower.map_or(Ok(N::LIMITS[0]), |word| parse("LBOUND", word))?;
    let upper = options.upper.map_or(Ok(N::LIMITS[1]), |word| parse("UBOUND", word))?;
    if lower > upper {
        return Err("ERR LBOUND can't be greater than UBOUND".into());
    }
    let time =
        options.expiry.flatten().map(|(unit, index)| args.positive_time_ms(index, unit, keyspace.now_ms()));
    let time = time.transpose()?.map(expiry_at);

    let key = args.key(1, keyspace);
    let old =
        keyspace.string_for_update(key)?.map_or(Some(N::default()), N::parse).ok_or(N::INVALID_VALUE)?;
    if !old.is_finite() {
        return Err("ERR value cannot be Infinity".into());
    }
    let (new, applied) = match old.plus(by) {
        Some(sum) if lower <= sum && sum <= upper => (sum, by),
        _ if !options.saturates => return write_result(old, N::default(), reply),
        sum => {
            let bound = if sum.map_or(by > N::default(), |sum| sum > upper) { upper } else { lower };
            (bound, bound.minus(old).ok_or("ERR applied increment would overflow")?)
        }
    };
    let has_expiry = keyspace.peek(key).is_some_and(|entry| entry.expiry.is_some());
    keyspace.set_string(key, Value::Bytes(new.text().as_bytes()), Expiry::Keep);
    keyspace.notify(Class::STRING, N::EVENT, key);
    let changes_expiry =
        if has_expiry { options.expiry.is_some() && !options.keeps_expiry } else { time.is_some() };
    if changes_expiry {
        keyspace.change_expiry(key, time);
    }
    write_result(new, applied, reply)
}

fn write_result<N: Number>(value: N, applied: N, reply: &mut Reply<'_>) -> Result {
    reply.array(2);
    value.write(reply);
    applied.write(reply);
    Ok(())
}
