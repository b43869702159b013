//! Sets. The members of a small set have the same order as in Redis, because applications come to rely on that order.
//!
//! A small set of integers is packed as [`SortedIntegers`]. Any other small set is packed as a sequence in insertion order: a zero byte,
//! one byte for the number of members, one byte for their shared mark, and then the members as [`Element`]s. A mark encodes an element's
//! kind and length. If all members have the same mark, as UUIDs do, only their bodies are stored. Otherwise the byte for the shared mark is
//! [`MIXED`], and each body is preceded by its own mark.
//!
//! A large set is a [`FieldTable`] with empty values.

use crate::values::element::Element;
use crate::values::field::Field;
use crate::values::field_table::{FieldSearch, FieldTable, TableBuilder};
use crate::values::sorted_integers::{self, SortedIntegers};
use crate::values::{Collection, Type};
use core::ops::Range;
use machine::Rng;
use smallvec::SmallVec;
use state::table::{Object, Relocator};
use std::sync::Arc;

/// The maximum number of members in a packed set of integers.
const INTEGERS_MAX: usize = 512;
/// The maximum number of members in a sequence. The limit is low because a look-up searches the members linearly, and a change copies them
/// all.
const SEQUENCE_MAX: usize = 128;
/// Redis keeps the insertion order of a set only while no member is longer than this many bytes.
const LISTPACK_MEMBER_MAX: usize = 64;
const SEQUENCE_BYTES_MAX: usize = EMPTY_SEQUENCE.len() + SEQUENCE_MAX * (1 + LISTPACK_MEMBER_MAX);

/// The value that replaces the shared mark when each member stores its own mark. The mark of the empty string is also 0, so that mark is
/// never shared.
const MIXED: u8 = 0;
const EMPTY_SEQUENCE: &[u8] = &[0, 0, MIXED];

/// A group of members that are looked up together, so that their cache misses overlap.
pub(crate) type Batch<'a> = SmallVec<Element<'a>, BATCH_MAX>;
pub(crate) const BATCH_MAX: usize = 16;

/// A set that is borrowed for reading.
#[derive(Clone, Copy, Debug)]
pub enum SetRef<'a> {
    Packed(&'a [u8]),
    Table(&'a FieldTable),
}

/// The representations of a set, with the two packed forms distinguished.
enum Form<'a> {
    Integers(SortedIntegers<'a>),
    Sequence(Sequence<'a>),
    Table(&'a FieldTable),
}

/// Iterates over the members of a sequence.
#[derive(Clone, Copy)]
struct Sequence<'a> {
    shared_mark: u8,
    members: &'a [u8],
}

impl<'a> Iterator for Sequence<'a> {
    type Item = Element<'a>;

    #[inline(always)]
    fn next(&mut self) -> Option<Element<'a>> {
        let mark = match self.shared_mark {
            _ if self.members.is_empty() => return None,
            MIXED => *self.members.split_off_first()?,
            shared => shared,
        };
        Some(Element::take_first(mark, &mut self.members))
    }
}

impl<'a> SetRef<'a> {
    /// The value of a key that does not exist.
    pub(crate) const EMPTY: Self = Self::Packed(sorted_integers::EMPTY);

    #[inline]
    fn form(self) -> Form<'a> {
        match self {
            Self::Packed([0, _, mark, members @ ..]) => {
                Form::Sequence(Sequence { shared_mark: *mark, members })
            }
            Self::Packed(bytes) => Form::Integers(SortedIntegers::new(bytes)),
            Self::Table(table) => Form::Table(table),
        }
    }

    /// The name that OBJECT ENCODING returns.
    pub(crate) fn encoding(self) -> &'static str {
        let is_short = |member: Element<'_>| member.text_length() <= LISTPACK_MEMBER_MAX;
        match self.form() {
            Form::Integers(_) => "intset",
            Form::Sequence(_) if self.iter().all(is_short) => "listpack",
            _ => "hashtable",
        }
    }

    /// Whether the members are in insertion order.
    pub(crate) fn is_sequence(self) -> bool {
        matches!(self.form(), Form::Sequence(_))
    }

    #[inline]
    pub(crate) fn len(self) -> usize {
        match self {
            Self::Packed([0, len, ..]) => usize::from(*len),
            Self::Packed(bytes) => SortedIntegers::new(bytes).len(),
            Self::Table(table) => table.len(),
        }
    }

    #[inline]
    pub(crate) fn contains(self, member: &[u8]) -> bool {
        self.contains_element(Element::Text(member))
    }

    #[inline]
    pub(crate) fn contains_element(self, member: Element<'_>) -> bool {
        match self.form() {
            Form::Integers(integers) => {
                matches!(member.canonical(), Element::Integer(number) if integers.search(number).is_ok())
            }
            Form::Sequence(members) => find(members, member.canonical()).is_some(),
            Form::Table(table) => member.with_bytes(|name| table.get(name).is_some()),
        }
    }

    /// Removes the candidates that are not members.
    pub(crate) fn retain_members(self, candidates: &mut Batch<'_>) {
        /// A table below this size is not prefetched, because it is probably in the CPU cache.
        const PREFETCH_BYTES_MIN: usize = 1024 * 1024;
        if let Self::Table(table) = self
            && table.bytes() >= PREFETCH_BYTES_MIN
        {
            let searches: SmallVec<FieldSearch<'_>, BATCH_MAX> = candidates
                .iter()
                .map(|member| member.with_bytes(|name| table.prefetch_segment(name)))
                .collect();
            FieldSearch::prefetch_all(&searches);
        }
        candidates.retain(|member| self.contains_element(*member));
    }

    /// Iterates over the members. Those of a large set are always [`Element::Text`].
    #[inline]
    pub fn iter(self) -> impl Iterator<Item = Element<'a>> {
        let mut form = self.form();
        let mut fields = if let Form::Table(table) = form { Some(table.iter()) } else { None };
        let mut index = 0;
        core::iter::from_fn(move || match &mut form {
            Form::Integers(integers) => (index < integers.len()).then(|| {
                index += 1;
                Element::Integer(integers.at(index - 1))
            }),
            Form::Sequence(members) => members.next(),
            Form::Table(_) => fields.as_mut()?.next().map(|field| Element::Text(field.name)),
        })
    }

    /// Calls `visit` with the bytes of each member.
    #[inline]
    pub(crate) fn for_each(self, mut visit: impl FnMut(&[u8])) {
        self.for_each_element(|member| member.with_bytes(&mut visit));
    }

    /// The same as iterating, but the representation is examined only once.
    #[inline]
    pub(crate) fn for_each_element(self, mut visit: impl FnMut(Element<'a>)) {
        match self {
            Self::Packed(_) => self.iter().for_each(visit),
            Self::Table(table) => table.iter().for_each(|field| visit(Element::Text(field.name))),
        }
    }

    /// Visits about `count` members, or all members of a packed set. Returns the next cursor, or 0 at the end.
    pub(crate) fn scan(self, cursor: u64, count: usize, mut visit: impl FnMut(Element<'a>)) -> u64 {
        match self {
            Self::Packed(_) => {
                self.iter().for_each(visit);
                0
            }
            Self::Table(table) => table.scan(cursor, count, |field| visit(Element::Text(field.name))),
        }
    }

    /// Returns a uniformly random member, or `None` if the set is empty.
    pub(crate) fn random(self, random: &mut Rng) -> Option<Element<'a>> {
        let len = self.len() as u64;
        match self.form() {
            _ if len == 0 => None,
            Form::Integers(integers) => Some(Element::Integer(integers.at(random.below(len) as usize))),
            Form::Sequence(_) => self.iter().nth(random.below(len) as usize),
            Form::Table(table) => Some(Element::Text(table.random(random).name)),
        }
    }
}

/// Searches a sequence for `wanted`, and returns its byte range within the encoded members. `wanted` must be canonical, which means that
/// the text of an integer has been converted to `Element::Integer`.
#[inline]
fn find(mut sequence: Sequence<'_>, wanted: Element<'_>) -> Option<Range<usize>> {
    let length = sequence.members.len();
    loop {
        let start = length - sequence.members.len();
        if sequence.next()?.equals(wanted) {
            return Some(start..length - sequence.members.len());
        }
    }
}

/// Appends a canonical element to a sequence. Returns false, and changes nothing, if the sequence has no room.
fn push(sequence: &mut Vec<u8>, member: Element<'_>) -> bool {
    let (mark, body_length) = member.measure();
    let [_, len, shared_mark, ref members @ ..] = sequence[..] else {
        unreachable!("a sequence has a header")
    };
    // The size is computed as if each member stored its own mark, so that sharing the mark does not affect when the limit is reached.
    let omitted_marks = if shared_mark == MIXED { 0 } else { usize::from(len) };
    if usize::from(len) == SEQUENCE_MAX
        || sequence.len() + omitted_marks + 1 + body_length > SEQUENCE_BYTES_MAX
    {
        return false;
    }
    if len == 0 {
        sequence[2] = mark;
    } else if shared_mark != MIXED && shared_mark != mark {
        let mut mixed = Vec::with_capacity(sequence.capacity() + omitted_marks);
        mixed.extend_from_slice(EMPTY_SEQUENCE);
        Sequence { shared_mark, members }.for_each(|member| append(&mut mixed, member));
        *sequence = mixed;
    }
    append(sequence, member);
    true
}

/// Appends an element to a sequence. The sequence's shared mark must be the element's mark or [`MIXED`].
fn append(sequence: &mut Vec<u8>, member: Element<'_>) {
    let (mark, body_length) = member.measure();
    sequence[1] += 1;
    if sequence[2] == MIXED {
        sequence.push(mark);
    }
    let start = sequence.len();
    sequence.resize(start + body_length, 0);
    member.write_body(&mut sequence[start..]);
}

#[inline]
fn insert_in_table(table: &mut FieldTable, member: Element<'_>) -> bool {
    member.with_bytes(|name| table.set(Field::new(name, b"", None)))
}

/// Whether any member is not an integer.
pub(super) fn has_text(members: &[Element<'_>]) -> bool {
    members.iter().any(|member| matches!(member.canonical(), Element::Text(_)))
}

/// A set that can be changed.
#[derive(Clone, Debug)]
pub(crate) enum Set {
    Packed(Vec<u8>),
    /// The `Arc` makes a copy for another core O(1).
    Table(Arc<FieldTable>),
}

impl Default for Set {
    fn default() -> Self {
        Self::unpack(sorted_integers::EMPTY)
    }
}

impl Set {
    /// Returns an empty set that keeps its members in insertion order, even if they are all integers.
    pub(crate) fn sequence() -> Self {
        Self::unpack(EMPTY_SEQUENCE)
    }

    /// Whether these distinct members are too many for a packed set.
    pub(crate) fn needs_table(members: &[Element<'_>]) -> bool {
        members.len() > INTEGERS_MAX || (members.len() > SEQUENCE_MAX && has_text(members))
    }

    /// Returns a large set of distinct members.
    pub(crate) fn table_of(members: &[Element<'_>], seed: u64) -> Self {
        let mut table = TableBuilder::new(seed, members.len());
        members.iter().for_each(|member| member.with_bytes(|name| table.push(Field::new(name, b"", None))));
        Self::Table(Arc::new(table.finish()))
    }

    #[inline]
    pub(crate) fn as_ref(&self) -> SetRef<'_> {
        match self {
            Self::Packed(bytes) => SetRef::Packed(bytes),
            Self::Table(table) => SetRef::Table(table),
        }
    }

    /// Adds a member and returns whether it is new. `seed` is the table's hash seed, used if the set outgrows the packed forms.
    #[inline]
    pub(crate) fn insert(&mut self, member: Element<'_>, seed: u64) -> bool {
        let bytes = match self {
            Self::Table(table) => return insert_in_table(Arc::make_mut(table), member),
            Self::Packed(bytes) => bytes,
        };
        let member = member.canonical();
        let is_stored = match (SetRef::Packed(bytes).form(), member) {
            (Form::Integers(integers), Element::Integer(number)) => {
                let Err(index) = integers.search(number) else { return false };
                (integers.len() < INTEGERS_MAX)
                    .then(|| sorted_integers::insert(bytes, index, number))
                    .is_some()
            }
            (Form::Sequence(members), _) if find(members, member).is_some() => return false,
            (Form::Sequence(_), _) => push(bytes, member),
            _ => {
                let mut sequence = Vec::with_capacity(bytes.capacity());
                sequence.extend_from_slice(EMPTY_SEQUENCE);
                let fits =
                    SetRef::Packed(bytes).iter().chain([member]).all(|member| push(&mut sequence, member));
                fits.then(|| *bytes = sequence).is_some()
            }
        };
        if !is_stored {
            let mut table = FieldTable::new(seed);
            for member in SetRef::Packed(bytes).iter().chain([member]) {
                insert_in_table(&mut table, member);
            }
            *self = Self::Table(Arc::new(table));
        }
        true
    }

    /// Visits the next members until `visit` returns false, and frees the visited parts. This destroys the set, so call it only on a copy.
    /// `cursor` is 0 in the first call. Returns whether all members have been visited. A packed set is visited in one call.
    pub(crate) fn drain_some(&mut self, cursor: &mut u64, mut visit: impl FnMut(&[u8]) -> bool) -> bool {
        if let Self::Table(table) = self {
            return Arc::make_mut(table).drain_some(cursor, |field| visit(field.name));
        }
        self.as_ref().for_each(|member| _ = visit(member));
        true
    }

    /// Returns whether the member existed.
    pub(crate) fn remove(&mut self, member: Element<'_>) -> bool {
        let bytes = match self {
            Self::Table(table) => return member.with_bytes(|name| Arc::make_mut(table).remove(name)),
            Self::Packed(bytes) => bytes,
        };
        match (SetRef::Packed(bytes).form(), member.canonical()) {
            (Form::Integers(integers), Element::Integer(number)) => {
                integers.search(number).map(|index| sorted_integers::remove(bytes, index)).is_ok()
            }
            (Form::Sequence(members), member) => {
                let Some(range) = find(members, member) else { return false };
                bytes.drain(EMPTY_SEQUENCE.len() + range.start..EMPTY_SEQUENCE.len() + range.end);
                bytes[1] -= 1;
                true
            }
            _ => false,
        }
    }
}

impl Collection for Set {
    const TYPE: Type = Type::Set;

    fn unpack(bytes: &[u8]) -> Self {
        // Reserve room for one more short member.
        let mut copy = Vec::with_capacity(bytes.len() + 128);
        copy.extend_from_slice(bytes);
        Self::Packed(copy)
    }

    fn packed(&self) -> Option<&[u8]> {
        if let Self::Packed(bytes) = self { Some(bytes) } else { None }
    }

    fn is_empty(&self) -> bool {
        self.as_ref().len() == 0
    }

    fn free_some(&mut self) -> bool {
        let Self::Table(table) = self else { return false };
        Arc::get_mut(table).is_some_and(FieldTable::free_some)
    }
}

impl Object for Set {
    fn bytes(&self) -> usize {
        size_of::<Self>()
            + match self {
                Self::Packed(bytes) => bytes.len(),
                Self::Table(table) => size_of::<FieldTable>() + table.bytes(),
            }
    }

    fn duplicate(&self) -> Box<dyn Object> {
        Box::new(self.clone())
    }

    fn block_bytes(&self) -> usize {
        if let Self::Table(table) = self { table.block_bytes() } else { 0 }
    }

    fn relocate(&mut self, from: u64, relocator: &mut Relocator) -> Option<u64> {
        let Self::Table(table) = self else { return None };
        Arc::get_mut(table)?.relocate(from as usize, relocator).map(|next| next as u64)
    }
}

#[cfg(test)]
mod tests;
