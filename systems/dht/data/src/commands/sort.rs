//! SORT and SORT_RO, on lists, sets and sorted sets.
//!
//! A BY or GET pattern builds key names from the sorted elements. These keys are not known in advance, so a request with such a pattern
//! needs the stores of all cores.

pub(super) mod options;

use crate::commands::args::Args;
use crate::commands::row::*;
use crate::commands::score::parse_score;
use crate::config::keyspace_events::Class;
use crate::keyspace::Keyspace;
use crate::protocol::errors::{Error, Result};
use crate::protocol::reply::Reply;
use crate::values::ValueRef;
use crate::values::element::Element;
use crate::values::list::End;
use core::cmp::Ordering;
use core::ops::Range;
use options::{Options, Pattern};
use state::Slot;

const SOURCE: KeySpec = key(1, "RO access");
const PATTERNS: KeySpec =
    in_options(2, &KeyOptions { keyword: None, is_half: false, positions: |_| 0..0 }, "RO access");
const DESTINATION: KeySpec = in_options(
    2,
    &KeyOptions { keyword: None, is_half: false, positions: options::destination },
    "OW update",
);
const REACH: Reach = Reach::NodeIf(options::names_keys);

#[rustfmt::skip]
pub(super) const FAMILY: Family = Family { group: "generic", categories: &["set", "sortedset", "list", "dangerous"], commands: &[
    on_stores("sort", -2, WRITE | DENYOOM | COPIES, REACH, |a, k, r| sort(a, k, r, true), "Returns or stores the sorted elements of a list, a set or a sorted set.")
        .with_keys(&[SOURCE, PATTERNS, DESTINATION]),
    on_stores("sort_ro", -2, READONLY | COPIES, REACH, |a, k, r| sort(a, k, r, false), "Returns the sorted elements of a list, a set or a sorted set.")
        .with_keys(&[SOURCE, PATTERNS]),
]};

/// The maximum memory, in bytes, for copies of the values that patterns refer to. A limit is needed because many elements can refer to the
/// same long value.
const COPIES_MAX: usize = 1 << 30;

/// Byte strings in one allocation. Values are copied here, because a value that is borrowed from the keyspace cannot be kept across the
/// next look-up.
#[derive(Debug, Default)]
struct Strings {
    bytes: Vec<u8>,
    ends: Vec<usize>,
}

impl Strings {
    fn len(&self) -> usize {
        self.ends.len()
    }

    fn get(&self, index: usize) -> &[u8] {
        let start = index.checked_sub(1).map_or(0, |previous| self.ends[previous]);
        &self.bytes[start..self.ends[index]]
    }

    fn iter(&self) -> impl Iterator<Item = &[u8]> {
        (0..self.len()).map(|index| self.get(index))
    }

    fn push(&mut self, string: &[u8]) {
        self.bytes.extend_from_slice(string);
        self.ends.push(self.bytes.len());
    }

    fn push_limited(&mut self, string: &[u8]) -> Result {
        if self.bytes.len() + size_of_val(&self.ends[..]) + string.len() > COPIES_MAX {
            return Err(
                format!("ERR the values read by the patterns of SORT exceed {COPIES_MAX} bytes").into()
            );
        }
        self.push(string);
        Ok(())
    }
}

fn sort(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>, may_store: bool) -> Result {
    let is_partial = keyspace.has_other_nodes || !keyspace.serves_all_slots();
    let mut options = Options::parse(args, may_store, is_partial.then(|| Slot::of(args.at(1))))?;
    let must_be_deterministic = options.destination.is_some() || keyspace.is_in_script;
    let value = keyspace.read(args.key(1, keyspace));
    if options.keeps_order && must_be_deterministic && matches!(value, Some(ValueRef::Set(_))) {
        // A set has no defined order, but a stored result or a script's result must be deterministic. So the set is sorted even though BY
        // asks for no sorting.
        (options.keeps_order, options.is_alphabetic, options.by) = (false, true, None);
    }
    let elements = value.map(|value| copy_elements(value, &options)).transpose()?.unwrap_or_default();
    let order = if options.keeps_order {
        (0..elements.len()).collect()
    } else {
        sorted(&elements, &options, keyspace)?
    };
    let gets = if options.gets.is_empty() { &[Pattern::Element][..] } else { &options.gets };
    let results = order.iter().flat_map(|index| gets.iter().map(|pattern| (*pattern, elements.get(*index))));
    let mut name = Vec::new();
    let Some(destination) = options.destination else {
        let length_max = if options.gets.is_empty() { usize::MAX } else { args.limits.reply_max };
        reply.array(order.len() * gets.len());
        for (pattern, element) in results {
            reply.optional(look_up(pattern, element, &mut name, keyspace));
            reply.check_length(length_max)?;
        }
        return Ok(());
    };
    let mut values = Strings::default();
    for (pattern, element) in results {
        values.push_limited(look_up(pattern, element, &mut name, keyspace).unwrap_or_default())?;
    }
    let destination = args.key(destination, keyspace);
    reply.count(values.len());
    keyspace.overwrite(destination, Class::LIST, "sortstore", |keyspace| {
        keyspace.remove(destination);
        keyspace.edit_list(destination, |list| values.iter().for_each(|value| list.push(End::Back, value)))
    })
}

/// Copies the elements of a collection. If no sorting is needed, it copies only the elements of the result, in their final order.
fn copy_elements(value: ValueRef<'_>, options: &Options<'_>) -> Result<Strings> {
    let wanted = if options.keeps_order { options.limit(value.len()) } else { 0..value.len() };
    let is_reversed = options.keeps_order && options.is_descending;
    let mut elements = Strings::default();
    let mut push = |element: &[u8]| elements.push(element);
    match value {
        ValueRef::List(list) if is_reversed => list
            .iter()
            .rev()
            .skip(wanted.start)
            .take(wanted.len())
            .for_each(|element| element.with_bytes(&mut push)),
        ValueRef::List(list) => {
            list.iter_from(wanted.start).take(wanted.len()).for_each(|element| element.with_bytes(&mut push))
        }
        ValueRef::SortedSet(set) if is_reversed => {
            set.range(set.len() - wanted.end..set.len() - wanted.start)
                .rev()
                .for_each(|element| element.member.with_bytes(&mut push));
        }
        ValueRef::SortedSet(set) => {
            set.range(wanted).for_each(|element| element.member.with_bytes(&mut push))
        }
        ValueRef::Set(set) => {
            let mut position = 0;
            set.for_each(|member| {
                if wanted.contains(&position) {
                    push(member);
                }
                position += 1;
            });
        }
        ValueRef::String(_) | ValueRef::Hash(_) | ValueRef::Stream(_) => return Err(Error::WRONG_TYPE),
    }
    Ok(elements)
}

/// Returns the indexes of the elements that LIMIT selects, in sorted order.
fn sorted(elements: &Strings, options: &Options<'_>, keyspace: &mut Keyspace<'_>) -> Result<Vec<usize>> {
    let limit = options.limit(elements.len());
    let by = options.by.unwrap_or(Pattern::Element);
    let mut name = Vec::new();
    if !options.is_alphabetic {
        let mut items = Vec::with_capacity(elements.len());
        for (index, element) in elements.iter().enumerate() {
            let weight = look_up(by, element, &mut name, keyspace).map_or(Some(0.0), parse_weight);
            items.push((weight.ok_or("ERR One or more scores can't be converted into double")?, index));
        }
        return Ok(select(items, limit, options.is_descending, |one, other| {
            one.0.total_cmp(&other.0).then_with(|| elements.get(one.1).cmp(elements.get(other.1)))
        }));
    }
    let mut copies = Strings::default();
    let mut has_weight = vec![true; elements.len()];
    if options.by.is_some() {
        for (element, has_weight) in elements.iter().zip(&mut has_weight) {
            let weight = look_up(by, element, &mut name, keyspace);
            *has_weight = weight.is_some();
            copies.push_limited(weight.unwrap_or_default())?;
        }
    }
    let weights = if options.by.is_some() { &copies } else { elements };
    let items =
        weights.iter().enumerate().map(|(index, weight)| (has_weight[index].then_some(weight), index));
    Ok(select(items.collect(), limit, options.is_descending, |one, other| one.0.cmp(&other.0)))
}

/// Returns the indexes of the items that a stable sort would put at the positions in `limit`. Each item is a weight and an index.
fn select<W>(
    mut items: Vec<(W, usize)>,
    limit: Range<usize>,
    is_descending: bool,
    ascending: impl Fn(&(W, usize), &(W, usize)) -> Ordering,
) -> Vec<usize> {
    let compare = |one: &(W, usize), other: &(W, usize)| {
        let by_weight = if is_descending { ascending(other, one) } else { ascending(one, other) };
        by_weight.then(one.1.cmp(&other.1))
    };
    if limit.end < items.len() {
        items.select_nth_unstable_by(limit.end, compare);
        items.truncate(limit.end);
    }
    items.sort_unstable_by(compare);
    items[limit].iter().map(|(_, index)| *index).collect()
}

/// Parses a number as `strtod` parses a C string: leading white space is allowed, the text ends at the first NUL byte, and an empty text is
/// zero.
fn parse_weight(text: &[u8]) -> Option<f64> {
    let text = text.split(|byte| *byte == 0).next()?;
    // Adding zero turns -0 into 0, so that the two are equal in the total order.
    if text.is_empty() { Some(0.0) } else { parse_score(text.trim_ascii_start()).map(|weight| weight + 0.0) }
}

/// Substitutes an element into a pattern, and returns the value of the resulting key or hash field. A key of the wrong type counts as
/// missing. `name` is a buffer for the key, and for the digits of a value that is stored as an integer.
fn look_up<'a>(
    pattern: Pattern<'_>,
    element: &'a [u8],
    name: &'a mut Vec<u8>,
    keyspace: &'a mut Keyspace<'_>,
) -> Option<&'a [u8]> {
    let (prefix, suffix, field) = match pattern {
        Pattern::Element => return Some(element),
        Pattern::Nothing => return None,
        Pattern::Key { prefix, suffix, field } => (prefix, suffix, field),
    };
    name.clear();
    [prefix, element, suffix].iter().for_each(|part| name.extend_from_slice(part));
    let key = keyspace.key(name);
    match field {
        Some(field) => match keyspace.hash(key).ok()?.get(field)?.value {
            Element::Text(value) => Some(value),
            integer @ Element::Integer(_) => {
                name.clear();
                integer.with_bytes(|digits| name.extend_from_slice(digits));
                Some(name)
            }
        },
        None => Some(keyspace.string(key).ok()??.as_bytes()),
    }
}
