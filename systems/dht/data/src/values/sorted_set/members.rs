//! The map from member to score of a large sorted set.
//!
//! Each member has an *alias*. The map uses the alias as its key, and the leaves of the set's B+ tree store the alias instead of the
//! member. A short member is its own alias, so reading a range of short members needs only the leaves. The alias of a long member is a
//! *handle*: the byte `HANDLE_MARK` and a keyed hash. The only copy of a long member is in the map, where it follows the score. A member
//! that begins with `HANDLE_MARK` is treated as long.

use super::packed_run::Element;
use super::score::{self, EncodedScore};
use crate::values::element;
use crate::values::field::Field;
use crate::values::field_table::{FieldSearch, FieldTable, TableBuilder};
use ahash::RandomState;

/// A member of up to this many bytes is its own alias. The limit is high enough for UUIDs and for SHA-1 digests in hexadecimal.
const SHORT_MAX: usize = 40;
/// The first byte of a handle. It never occurs in UTF-8 text.
const HANDLE_MARK: u8 = 0xff;
/// The number of hash bits in a handle. Unit tests use fewer bits, so that handles collide.
const HASH_BITS: u32 = if cfg!(test) { 14 } else { 56 };

#[derive(Clone, Copy, Debug)]
pub(super) enum Alias<'a> {
    Member(&'a [u8]),
    Handle([u8; 8]),
}

impl Alias<'_> {
    #[inline]
    pub(super) fn as_bytes(&self) -> &[u8] {
        match self {
            Self::Member(member) => member,
            Self::Handle(handle) => handle,
        }
    }
}

#[derive(Clone, Debug)]
pub(super) struct Members {
    pub(super) table: FieldTable,
    hasher: RandomState,
    /// If a member's handle is already in use, the member gets the next free handle. This field is the greatest distance so far between a
    /// member's original handle and the handle that it got. It is almost always 0.
    displacement_max: u64,
}

#[inline]
fn is_handle(alias: &[u8]) -> bool {
    alias.first() == Some(&HANDLE_MARK)
}

#[inline]
fn is_short(member: &[u8]) -> bool {
    member.len() <= SHORT_MAX && !is_handle(member)
}

fn handle(hash: u64) -> [u8; 8] {
    (hash << 8 | u64::from(HANDLE_MARK)).to_le_bytes()
}

/// Returns the element that a field of the map stores.
#[inline]
pub(super) fn element_of(field: Field<'_>) -> Element<'_> {
    let element::Element::Text(value) = field.value else { unreachable!("the map stores only text") };
    let member = if is_handle(field.name) { &value[score::length(value[0])..] } else { field.name };
    Element { score: score::decode(value), member }
}

impl Members {
    /// `seed` must be unknown to clients, because they could otherwise choose members whose hashes collide.
    pub(super) fn new(seed: u64) -> Self {
        let hasher = RandomState::with_seeds(!seed, seed.rotate_left(29), seed, seed.rotate_left(11));
        Self { table: FieldTable::new(seed), hasher, displacement_max: 0 }
    }

    /// Returns the map of distinct elements, and the alias of each.
    pub(super) fn of<'m>(elements: &[Element<'m>], seed: u64) -> (Self, Vec<Alias<'m>>) {
        let mut table = TableBuilder::new(seed, elements.len());
        for Element { score, member } in elements.iter().filter(|element| is_short(element.member)) {
            table.push(Field::new(member, EncodedScore::new(*score).as_bytes(), None));
        }
        let mut members = Self { table: table.finish(), ..Self::new(seed) };
        let aliases = elements.iter().map(|&Element { score, member }| {
            let alias = members.new_alias(member);
            if let Alias::Handle(_) = alias {
                members.set(alias, &EncodedScore::new(score), member);
            }
            alias
        });
        let aliases = aliases.collect();
        (members, aliases)
    }

    /// Returns the alias and the score of a member.
    #[inline]
    pub(super) fn get<'m>(&self, member: &'m [u8]) -> Option<(Alias<'m>, f64)> {
        if is_short(member) {
            return Some((Alias::Member(member), element_of(self.table.get(member)?).score));
        }
        let hash = self.hash(member);
        (hash..=hash + self.displacement_max).map(handle).find_map(|handle| {
            let element = element_of(self.table.get(&handle)?);
            (element.member == member).then_some((Alias::Handle(handle), element.score))
        })
    }

    #[inline]
    pub(super) fn prefetch(&self, member: &[u8]) -> FieldSearch<'_> {
        let alias =
            if is_short(member) { Alias::Member(member) } else { Alias::Handle(handle(self.hash(member))) };
        self.table.prefetch_segment(alias.as_bytes())
    }

    /// Returns the member that an alias stands for. The alias must be in the map.
    #[inline]
    pub(super) fn resolve<'a>(&'a self, alias: &'a [u8]) -> &'a [u8] {
        if is_handle(alias) { self.resolve_handle(alias) } else { alias }
    }

    #[inline(never)]
    fn resolve_handle(&self, handle: &[u8]) -> &[u8] {
        element_of(self.table.get(handle).expect("the map has every member of the tree")).member
    }

    /// Chooses the alias for a member that is not in the map.
    #[inline]
    pub(super) fn new_alias<'m>(&mut self, member: &'m [u8]) -> Alias<'m> {
        if is_short(member) {
            return Alias::Member(member);
        }
        let hash = self.hash(member);
        let taken = (hash..).take_while(|hash| self.table.get(&handle(*hash)).is_some()).count() as u64;
        self.displacement_max = self.displacement_max.max(taken);
        Alias::Handle(handle(hash + taken))
    }

    #[inline]
    pub(super) fn set(&mut self, alias: Alias<'_>, score: &EncodedScore, member: &[u8]) {
        let value = match alias {
            Alias::Member(_) => score.as_bytes(),
            Alias::Handle(_) => &[score.as_bytes(), member].concat(),
        };
        self.table.set(Field::new(alias.as_bytes(), value, None));
    }

    fn hash(&self, member: &[u8]) -> u64 {
        self.hasher.hash_one(member) >> (u64::BITS - HASH_BITS)
    }
}
