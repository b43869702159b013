//! Selects random elements for HRANDFIELD, SRANDMEMBER and ZRANDMEMBER.

use crate::commands::args::Args;
use crate::protocol::errors::{Error, Result};
use crate::protocol::reply::Reply;
use machine::Rng;
use std::collections::BTreeSet;
use wire::resp::Version;

/// A collection from which elements are selected.
pub(super) trait Population: Copy {
    type Element: Copy;

    fn size(self) -> usize;

    fn elements(self) -> impl Iterator<Item = Self::Element>;

    /// Returns a uniformly random element, or `None` if there is none.
    fn draw(self, random: &mut Rng) -> Option<Self::Element>;

    /// Returns the part of an element that distinguishes it from the others.
    fn identity(element: Self::Element) -> impl Ord;

    /// Writes the name of an element, and then its value or score if `with_value` is true.
    fn write(element: Self::Element, with_value: bool, reply: &mut Reply<'_>);
}

/// The arguments `count [WITHVALUES]`, from word 2 on.
#[derive(Clone, Copy, Debug)]
pub(super) struct Selection {
    /// A negative count allows repetitions.
    count: i64,
    with_values: bool,
    reply_max: usize,
}

impl Selection {
    /// Parses the arguments. `option` is the keyword that adds values to the reply, such as `WITHSCORES`. Panics if the request has no
    /// count.
    pub(super) fn parse(args: &Args<'_>, option: &str) -> Result<Self> {
        let count = args.negatable_integer(2)?;
        let with_values = args.len() > 3;
        if with_values && (args.len() > 4 || !args.is(3, option)) {
            return Err(Error::SYNTAX);
        }
        if with_values && count.abs() > i64::MAX / 2 {
            return Err("ERR value is out of range".into());
        }
        Ok(Self { count, with_values, reply_max: args.limits.reply_max })
    }

    /// Selects elements and writes them as an array.
    pub(super) fn write<P: Population>(self, from: P, random: &mut Rng, reply: &mut Reply<'_>) -> Result {
        let size = from.size();
        let may_repeat = self.count < 0 && size > 0;
        let length =
            if may_repeat { self.count.unsigned_abs() as usize } else { size.min(self.count as usize) };
        if may_repeat && length > self.reply_max / b"$0\r\n\r\n".len() {
            return Err(Error::REPLY_TOO_LONG);
        }
        let is_nested = self.with_values && reply.version() == Version::Three;
        reply.array(if self.with_values && !is_nested { 2 * length } else { length });
        let mut write = |element| {
            if is_nested {
                reply.array(2);
            }
            P::write(element, self.with_values, reply);
            if may_repeat { reply.check_length(self.reply_max) } else { Ok(()) }
        };
        if may_repeat && length > size {
            // A small collection is packed into one byte string, so each random draw decodes half of its elements on average. For many
            // draws, it is cheaper to decode all elements into a vector once.
            let all: Vec<P::Element> = from.elements().collect();
            (0..length).try_for_each(|_| write(all[random.below(size as u64) as usize]))
        } else if may_repeat || length * 3 < size {
            let mut seen = BTreeSet::new();
            let draws = core::iter::from_fn(|| from.draw(random));
            draws
                .filter(|element| may_repeat || seen.insert(P::identity(*element)))
                .take(length)
                .try_for_each(write)
        } else {
            // Selection sampling: each element is selected with the probability `needed / left`.
            let mut needed = length as u64;
            for (element, left) in from.elements().zip((1..=size as u64).rev()) {
                if random.below(left) < needed {
                    needed -= 1;
                    write(element)?;
                }
            }
            Ok(())
        }
    }
}
