//! Parses the arguments of the commands that search an area.

use crate::commands::args::Args;
use crate::commands::row::{KeyOptions, KeySpec, in_options, key};
use crate::commands::score::parse_score;
use crate::protocol::errors::{Error, Result};
use crate::values::geohash::{Area, Position, Shape};
use crate::values::sorted_set::SortedSetRef;
use core::ops::Range;

/// The indexes at which the options of GEORADIUS and of GEORADIUSBYMEMBER begin.
const RADIUS_OPTIONS: u8 = 6;
const RADIUS_BY_MEMBER_OPTIONS: u8 = 5;

pub(super) const RADIUS_KEYS: &[KeySpec] = &radius_keys::<RADIUS_OPTIONS>();
pub(super) const RADIUS_BY_MEMBER_KEYS: &[KeySpec] = &radius_keys::<RADIUS_BY_MEMBER_OPTIONS>();

const fn radius_keys<const FIRST: u8>() -> [KeySpec; 3] {
    let store = &KeyOptions {
        keyword: Some("STORE"),
        is_half: false,
        positions: |words| last_argument(words, FIRST, "STORE"),
    };
    let store_distance = &KeyOptions {
        keyword: Some("STOREDIST"),
        is_half: false,
        positions: |words| last_argument(words, FIRST, "STOREDIST"),
    };
    [
        key(1, "RO access"),
        in_options(FIRST, store, "OW update"),
        in_options(FIRST, store_distance, "OW update"),
    ]
}

/// Returns the index of the key that follows the last `keyword` option, as a range that is empty if there is no such option. `keyword` is
/// STORE or STOREDIST.
fn last_argument(words: &[&[u8]], first: u8, keyword: &str) -> Range<usize> {
    let mut found = 0..0;
    let mut index = usize::from(first);
    while index + 1 < words.len() {
        let is = |name: &str| words[index].eq_ignore_ascii_case(name.as_bytes());
        if is(keyword) {
            found = index + 1..index + 2;
        }
        index += if is("STORE") || is("STOREDIST") { 2 } else { 1 };
    }
    found
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Syntax {
    Radius { may_store: bool },
    RadiusByMember { may_store: bool },
    Search,
    SearchStore,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Order {
    NearestFirst,
    FarthestFirst,
}

/// Everything in a request except for its area.
#[derive(Debug, Default)]
pub(super) struct Options {
    pub(super) order: Option<Order>,
    pub(super) count: Option<usize>,
    /// The option ANY: the search ends as soon as it has found `count` members, even if they are not the nearest.
    pub(super) takes_any: bool,
    pub(super) with_distance: bool,
    pub(super) with_hash: bool,
    pub(super) with_position: bool,
    /// The position in the request of the key that receives the result.
    pub(super) destination: Option<usize>,
    pub(super) stores_distance: bool,
}

impl Options {
    /// The number of items that follow each member in the reply.
    pub(super) fn details(&self) -> usize {
        usize::from(self.with_distance) + usize::from(self.with_hash) + usize::from(self.with_position)
    }
}

/// Parses a request that searches `set`. If the key does not exist, `set` is empty and the returned area is meaningless.
pub(super) fn parse(args: &Args<'_>, syntax: Syntax, set: SortedSetRef<'_>) -> Result<(Area, Options)> {
    let position_of = |index: usize| match set.score(args.at(index)) {
        Some(score) => Ok(Position::of_score(score)),
        None if set.len() == 0 => Ok(Position::default()),
        None => Err(Error::new("ERR could not decode requested zset member")),
    };
    let (mut index, mut centre, mut shape) = match syntax {
        Syntax::Radius { .. } => (RADIUS_OPTIONS.into(), Some(position(args, 2)?), Some(circle(args, 4)?)),
        Syntax::RadiusByMember { .. } => {
            let centre = position_of(2)?;
            // Redis ignores the radius if the key does not exist.
            let shape = if set.len() == 0 { (Shape::Circle { radius: 0.0 }, 1.0) } else { circle(args, 3)? };
            (RADIUS_BY_MEMBER_OPTIONS.into(), Some(centre), Some(shape))
        }
        Syntax::Search => (2, None, None),
        Syntax::SearchStore => (3, None, None),
    };
    let is_search = matches!(syntax, Syntax::Search | Syntax::SearchStore);
    let may_store =
        matches!(syntax, Syntax::Radius { may_store: true } | Syntax::RadiusByMember { may_store: true });
    let mut options =
        Options { destination: (syntax == Syntax::SearchStore).then_some(1), ..Options::default() };
    let mut is_from_member = false;
    let mut polygon = None;
    while index < args.len() {
        let name = index;
        index += 1;
        // Tests whether the current word is `option` and has enough arguments. If so, it advances `index` past the arguments.
        let mut is = |option: &str, arguments: usize| {
            let is_match = args.is(name, option) && name + arguments < args.len();
            index += if is_match { arguments } else { 0 };
            is_match
        };
        if is("WITHDIST", 0) {
            options.with_distance = true;
        } else if is("WITHHASH", 0) {
            options.with_hash = true;
        } else if is("WITHCOORD", 0) {
            options.with_position = true;
        } else if is("ANY", 0) {
            options.takes_any = true;
        } else if is("ASC", 0) {
            options.order = Some(Order::NearestFirst);
        } else if is("DESC", 0) {
            options.order = Some(Order::FarthestFirst);
        } else if is("COUNT", 1) {
            args.integer(name + 1)?;
            options.count = Some(args.count(name + 1, 1, "ERR COUNT must be > 0")?);
        } else if may_store && (is("STORE", 1) || is("STOREDIST", 1)) {
            options.destination = Some(name + 1);
            options.stores_distance = args.is(name, "STOREDIST");
        } else if syntax == Syntax::SearchStore && is("STOREDIST", 0) {
            options.stores_distance = true;
        } else if polygon.is_some() {
            return Err(Error::SYNTAX);
        } else if is_search && centre.is_none() && shape.is_none() && is("BYPOLYGON", 1) {
            let vertices = vertices(args, name + 1)?;
            index += 2 * vertices.len();
            polygon = Some(vertices);
        } else if is_search && (centre.is_none() || is_from_member) && is("FROMMEMBER", 1) {
            centre = Some(position_of(name + 1)?);
            is_from_member = true;
        } else if is_search && !is_from_member && is("FROMLONLAT", 2) {
            centre = Some(position(args, name + 1)?);
        } else if is_search && !matches!(shape, Some((Shape::Box { .. }, _))) && is("BYRADIUS", 2) {
            shape = Some(circle(args, name + 1)?);
        } else if is_search && !matches!(shape, Some((Shape::Circle { .. }, _))) && is("BYBOX", 3) {
            shape = Some(rectangle(args, name + 1)?);
        } else {
            return Err(Error::SYNTAX);
        }
    }
    if options.destination.is_some() && options.details() > 0 {
        let subject = if is_search { "GEOSEARCHSTORE" } else { "STORE option in GEORADIUS" };
        return Err(
            format!("ERR {subject} is not compatible with WITHDIST, WITHHASH and WITHCOORD options").into()
        );
    }
    let missing = |choices: &str| {
        format!("ERR exactly one of {choices} can be specified for {}", String::from_utf8_lossy(args.at(0)))
    };
    let area = match polygon {
        Some(vertices) => Area::of_polygon(vertices),
        None => {
            let centre = centre.ok_or_else(|| missing("FROMMEMBER or FROMLONLAT"))?;
            let (shape, unit_m) = shape.ok_or_else(|| missing("BYRADIUS and BYBOX"))?;
            Area { centre, shape, unit_m, polygon: Vec::new() }
        }
    };
    match (options.count, options.takes_any) {
        (None, true) => return Err("ERR the ANY argument requires COUNT argument".into()),
        (Some(_), false) => options.order = options.order.or(Some(Order::NearestFirst)),
        _ => {}
    }
    Ok((area, options))
}

/// Parses the number of vertices at `index`, and the positions after it.
fn vertices(args: &Args<'_>, index: usize) -> Result<Vec<Position>> {
    let count = args.count(index, 0, "ERR invalid number of vertices")?;
    if !(3..=(args.len() - index - 1) / 2).contains(&count) {
        return Err("ERR GEOSEARCH BYPOLYGON must have at least 3 vertices".into());
    }
    (0..count).map(|vertex| position(args, index + 1 + 2 * vertex)).collect()
}

/// Parses a longitude at `index` and the latitude after it.
pub(super) fn position(args: &Args<'_>, index: usize) -> Result<Position> {
    let (longitude, latitude) =
        parse_score(args.at(index)).zip(parse_score(args.at(index + 1))).ok_or(Error::NOT_A_FLOAT)?;
    let position = Position { longitude, latitude };
    if !position.is_valid() {
        return Err(format!("ERR invalid longitude,latitude pair {longitude:.6},{latitude:.6}").into());
    }
    Ok(position)
}

/// Parses the name of a unit, and returns its length in metres.
pub(super) fn unit_m(args: &Args<'_>, index: usize) -> Result<f64> {
    let unit = args.choice(index, &[("M", 1.0), ("KM", 1000.0), ("FT", 0.3048), ("MI", 1609.34)]);
    unit.ok_or(Error::new("ERR unsupported unit provided. please use M, KM, FT, MI"))
}

fn circle(args: &Args<'_>, index: usize) -> Result<(Shape, f64)> {
    let radius = parse_score(args.at(index)).ok_or("ERR need numeric radius")?;
    if radius < 0.0 {
        return Err("ERR radius cannot be negative".into());
    }
    Ok((Shape::Circle { radius }, unit_m(args, index + 1)?))
}

fn rectangle(args: &Args<'_>, index: usize) -> Result<(Shape, f64)> {
    let width = parse_score(args.at(index)).ok_or("ERR need numeric width")?;
    let height = parse_score(args.at(index + 1)).ok_or("ERR need numeric height")?;
    if width < 0.0 || height < 0.0 {
        return Err("ERR height or width cannot be negative".into());
    }
    Ok((Shape::Box { width, height }, unit_m(args, index + 2)?))
}
