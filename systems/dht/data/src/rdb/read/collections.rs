//! Decodes lists, sets, sorted sets and hashes. Each is stored as a sequence of items, and an item is one element or a block of them.

use super::block::BlockReader;
use super::input::{Input, Result, ensure, invalid};
use super::packed::{Element, Packing};
use super::pieces::{Piece, PieceLimit};
use super::value::{Decoded, SAME_FIELD, SAME_MEMBER, SAME_SORTED_MEMBER, Strings, has_duplicates};
use crate::rdb::format::{PACKED_NODE, PLAIN_NODE};

#[derive(Clone, Copy, Debug)]
pub(super) enum Kind {
    List,
    Set,
    SortedSet,
    Hash,
    ExpiringHash,
}

impl Kind {
    /// Returns how many elements of a block describe one member or field.
    fn width(self) -> usize {
        match self {
            Self::List | Self::Set => 1,
            Self::SortedSet | Self::Hash => 2,
            Self::ExpiringHash => 3,
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Item {
    String,
    Block(Packing),
    /// A node of a list, which is a string or a listpack.
    Node,
    /// A member and its binary score.
    Member,
    MemberWithTextScore,
    Field,
    /// The expiry follows the field, and is -1 if the field does not expire.
    ValkeyField,
    /// A number precedes the field. It is 0 if the field does not expire, and otherwise `expiry - earliest + 1`.
    RedisField,
}

#[derive(Debug)]
pub(super) struct CollectionReader {
    kind: Kind,
    item: Item,
    /// The earliest expiry of a field, and the number of unread items. Each is `None` while it has yet to be read from the input.
    earliest_ms: Option<i64>,
    items_left: Option<u64>,
    block: Option<BlockReader>,
}

impl CollectionReader {
    /// Returns a reader for a count and that many items.
    pub(super) fn of_items(kind: Kind, item: Item) -> Self {
        Self { kind, item, earliest_ms: Some(1), items_left: None, block: None }
    }

    pub(super) fn of_block(kind: Kind, packing: Packing) -> Self {
        Self { items_left: Some(1), ..Self::of_items(kind, Item::Block(packing)) }
    }

    pub(super) fn after_earliest_expiry(self) -> Self {
        Self { earliest_ms: None, ..self }
    }

    pub(super) fn read(
        &mut self,
        input: &mut Input<'_>,
        limit: PieceLimit,
    ) -> Result<(Decoded<'static>, Piece)> {
        let mut elements = Elements::default();
        let piece = limit.fill(input, |input| self.step(input, &mut elements))?;
        Ok((elements.check(self.kind)?, piece))
    }

    fn step(&mut self, input: &mut Input<'_>, elements: &mut Elements) -> Result<bool> {
        match (self.earliest_ms, self.items_left, &mut self.block) {
            (None, ..) => self.earliest_ms = Some(input.time()?),
            (_, None, _) => self.items_left = Some(input.length()?),
            (.., Some(block)) => {
                block.step(input, self.kind.width(), |group| elements.add_packed(self.kind, group))?;
                self.block.take_if(|block| block.is_complete());
            }
            (Some(earliest_ms), Some(left), None) => {
                self.block = elements.read_item(input, self.item, earliest_ms)?;
                self.items_left = Some(left - 1);
            }
        }
        Ok(self.items_left == Some(0) && self.block.is_none())
    }
}

/// The contents of one piece.
#[derive(Default)]
struct Elements {
    strings: Strings,
    scores: Vec<f64>,
    expiries: Vec<Option<i64>>,
}

impl Elements {
    /// Adds an element, or returns the reader of a block. Nothing is added if the input is truncated.
    fn read_item(
        &mut self,
        input: &mut Input<'_>,
        item: Item,
        earliest_ms: i64,
    ) -> Result<Option<BlockReader>> {
        match item {
            Item::String => self.strings.push(&input.string()?),
            Item::Block(packing) => return BlockReader::begin(input, packing).map(Some),
            Item::Node => match input.length()? {
                PLAIN_NODE => self.strings.push(&input.string()?),
                PACKED_NODE => return BlockReader::begin(input, Packing::Listpack).map(Some),
                kind => return invalid(format!("a list has a node of the unknown kind {kind}")),
            },
            Item::Member => self.add_member(&input.string()?, f64::from_le_bytes(input.array()?)),
            Item::MemberWithTextScore => self.add_member(&input.string()?, read_text_score(input)?),
            Item::Field => self.add_field(&input.string()?, &input.string()?, None),
            Item::ValkeyField => {
                let (name, value, expiry) = (input.string()?, input.string()?, input.time()?);
                self.add_field(&name, &value, (expiry != -1).then_some(expiry));
            }
            Item::RedisField => {
                let distance = input.length()?.checked_sub(1);
                let expiry = distance.map(|distance| earliest_ms.saturating_add_unsigned(distance));
                self.add_field(&input.string()?, &input.string()?, expiry);
            }
        }
        Ok(None)
    }

    fn add_member(&mut self, member: &[u8], score: f64) {
        self.strings.push(member);
        self.scores.push(score);
    }

    fn add_field(&mut self, name: &[u8], value: &[u8], expiry: Option<i64>) {
        self.strings.push(name);
        self.strings.push(value);
        self.expiries.push(expiry);
    }

    /// Adds the elements of a block that describe one member or field.
    fn add_packed(&mut self, kind: Kind, group: &[Element<'_>]) -> Result {
        match (kind, group) {
            (Kind::List | Kind::Set, _) => {}
            (Kind::SortedSet, [_, Element::Integer(score)]) => self.scores.push(*score as f64),
            (Kind::SortedSet, [_, Element::Bytes(text)]) => self.scores.push(parse_score(text)),
            (Kind::SortedSet, _) => return invalid("a sorted set has a member without a score"),
            (Kind::Hash, [_, _]) | (Kind::ExpiringHash, [_, _, Element::Integer(0)]) => {
                self.expiries.push(None)
            }
            (Kind::ExpiringHash, [_, _, Element::Integer(expiry)]) => self.expiries.push(Some(*expiry)),
            (Kind::Hash | Kind::ExpiringHash, _) => return invalid("a hash has an incomplete field"),
        }
        group[0].push_to(&mut self.strings);
        if matches!(kind, Kind::Hash | Kind::ExpiringHash) {
            group[1].push_to(&mut self.strings);
        }
        Ok(())
    }

    fn check(self, kind: Kind) -> Result<Decoded<'static>> {
        let Self { strings, scores, expiries } = self;
        Ok(match kind {
            Kind::List => Decoded::List(strings),
            Kind::Set => {
                ensure(!has_duplicates(strings.iter()), SAME_MEMBER)?;
                Decoded::Set(strings)
            }
            Kind::SortedSet => {
                ensure(
                    !scores.iter().any(|score| score.is_nan()),
                    "a sorted set has a score that is not a number",
                )?;
                ensure(!has_duplicates(strings.iter()), SAME_SORTED_MEMBER)?;
                Decoded::SortedSet(strings, scores)
            }
            Kind::Hash | Kind::ExpiringHash => {
                ensure(!has_duplicates(strings.iter().step_by(2)), SAME_FIELD)?;
                Decoded::Hash(strings, expiries)
            }
        })
    }
}

/// Reads a score that is stored as one length byte followed by text. The three highest values of the length byte stand for NaN and the two
/// infinities.
fn read_text_score(input: &mut Input<'_>) -> Result<f64> {
    Ok(match input.byte()? {
        253 => f64::NAN,
        254 => f64::INFINITY,
        255 => f64::NEG_INFINITY,
        length => parse_score(input.take(length.into())?),
    })
}

/// Returns NaN if the text is not a number.
fn parse_score(text: &[u8]) -> f64 {
    str::from_utf8(text).ok().and_then(|text| text.parse().ok()).unwrap_or(f64::NAN)
}
