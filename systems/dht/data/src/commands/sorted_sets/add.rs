//! ZADD and ZINCRBY.

use crate::commands::args::Args;
use crate::commands::score::parse_score;
use crate::keyspace::{Key, Keyspace};
use crate::protocol::errors::{Error, Result};
use crate::protocol::reply::Reply;
use crate::values::sorted_set::Element;
use smallvec::SmallVec;

/// The options of ZADD, except INCR.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct AddOptions {
    /// NX
    pub(crate) only_new: bool,
    /// XX
    pub(crate) only_existing: bool,
    /// GT
    pub(crate) only_greater: bool,
    /// LT
    pub(crate) only_less: bool,
    /// CH: the reply also counts the members whose score has changed.
    pub(crate) counts_changed: bool,
}

impl AddOptions {
    fn is_conditional(self) -> bool {
        self.only_new || self.only_existing || self.only_greater || self.only_less
    }

    /// Whether a member may get the score `new`. `old` is `None` if the member does not exist.
    fn allows(self, old: Option<f64>, new: f64) -> bool {
        match old {
            None => !self.only_existing,
            Some(old) => {
                !(self.only_new || (self.only_greater && new <= old) || (self.only_less && new >= old))
            }
        }
    }
}

/// Adds or updates elements as ZADD does, and returns the number for its reply. No score may be NaN.
#[inline]
pub(crate) fn add_elements(
    keyspace: &mut Keyspace<'_>,
    key: Key<'_>,
    options: AddOptions,
    elements: &[Element<'_>],
) -> Result<usize> {
    keyspace.edit_sorted_set(key, |set| {
        if !options.is_conditional() && set.try_fill(elements.iter().copied()) {
            set.notify("zadd");
            return elements.len();
        }
        let mut count = 0;
        for element in elements {
            if !options.is_conditional() || options.allows(set.as_ref().score(element.member), element.score)
            {
                let old = set.insert(*element);
                count += usize::from(old.is_none_or(|old| options.counts_changed && old != element.score));
            }
        }
        set.notify("zadd");
        count
    })
}

/// `ZADD key [NX | XX] [GT | LT] [CH] [INCR] score member [score member ...]`
pub(super) fn zadd(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let mut options = AddOptions::default();
    let mut is_increment = false;
    let mut first = 2;
    loop {
        let flag = match first {
            _ if args.is(first, "NX") => &mut options.only_new,
            _ if args.is(first, "XX") => &mut options.only_existing,
            _ if args.is(first, "GT") => &mut options.only_greater,
            _ if args.is(first, "LT") => &mut options.only_less,
            _ if args.is(first, "CH") => &mut options.counts_changed,
            _ if args.is(first, "INCR") => &mut is_increment,
            _ => break,
        };
        *flag = true;
        first += 1;
    }
    let (pairs @ [_, ..], []) = args.words[first..].as_chunks() else { return Err(Error::SYNTAX) };
    if options.only_new && options.only_existing {
        return Err("ERR XX and NX options at the same time are not compatible".into());
    }
    if u8::from(options.only_new) + u8::from(options.only_greater) + u8::from(options.only_less) > 1 {
        return Err("ERR GT, LT, and/or NX options at the same time are not compatible".into());
    }
    // As in Redis, ZINCRBY goes through the parser of ZADD. If its increment is the name of an option, such as NX, the request has
    // therefore already failed above with a syntax error.
    is_increment |= args.is(0, "ZINCRBY");
    if is_increment && pairs.len() > 1 {
        return Err("ERR INCR option supports a single increment-element pair".into());
    }
    let mut elements: SmallVec<Element<'_>, 4> = SmallVec::with_capacity(pairs.len());
    for [score, member] in pairs {
        elements.push(Element { score: parse_score(score).ok_or(Error::NOT_A_FLOAT)?, member });
    }
    let key = args.key(1, keyspace);
    if !is_increment {
        reply.count(add_elements(keyspace, key, options, &elements)?);
        return Ok(());
    }
    match increment(keyspace, key, options, elements[0])? {
        Some(score) => reply.resp().double(score),
        None => reply.null(),
    }
    Ok(())
}

/// Adds to the score of a member. Returns the new score, or `None` if the options forbid the change.
fn increment(
    keyspace: &mut Keyspace<'_>,
    key: Key<'_>,
    options: AddOptions,
    by: Element<'_>,
) -> Result<Option<f64>> {
    keyspace.edit_sorted_set(key, |set| {
        let old = set.as_ref().score(by.member);
        let score = old.map_or(by.score, |old| old + by.score);
        if !options.allows(old, score) {
            return Ok(None);
        }
        if score.is_nan() {
            return Err("ERR resulting score is not a number (NaN)".into());
        }
        set.insert(Element { score, ..by });
        set.notify("zincr");
        Ok(Some(score))
    })?
}
