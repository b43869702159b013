//! The commands on geospatial indexes, which are sorted sets whose scores encode positions.

mod query;
mod search;
mod text;

use crate::commands::args::Args;
use crate::commands::row::*;
use crate::commands::sorted_sets::{AddOptions, add_elements};
use crate::keyspace::Keyspace;
use crate::protocol::errors::{Error, Result};
use crate::protocol::reply::Reply;
use crate::values::geohash::Position;
use crate::values::sorted_set::Element;
use query::Syntax::{Radius, RadiusByMember, Search, SearchStore};
use query::{RADIUS_BY_MEMBER_KEYS, RADIUS_KEYS};
use search::search;
use smallvec::SmallVec;

#[rustfmt::skip]
pub(super) const FAMILY: Family = Family { group: "geo", categories: &["geo"], commands: &[
    on_keys("geoadd", -5, WRITE | DENYOOM, UPDATES, geoadd, "Adds members with their positions to a geospatial index."),
    on_keys("geodist", -4, READONLY, READS, geodist, "Returns the distance between two members."),
    on_keys("geohash", -2, READONLY, READS, geohash, "Returns the positions of members as geohashes."),
    on_keys("geopos", -2, READONLY, READS, geopos, "Returns the longitudes and latitudes of members."),
    on_keys("georadius", -6, WRITE | DENYOOM | COPIES, RADIUS_KEYS, |a, k, r| search(a, k, r, Radius { may_store: true }), "Returns or stores the members near a position."),
    on_keys("georadius_ro", -6, READONLY | COPIES, READS, |a, k, r| search(a, k, r, Radius { may_store: false }), "Returns the members near a position."),
    on_keys("georadiusbymember", -5, WRITE | DENYOOM | COPIES, RADIUS_BY_MEMBER_KEYS, |a, k, r| search(a, k, r, RadiusByMember { may_store: true }), "Returns or stores the members near a member."),
    on_keys("georadiusbymember_ro", -5, READONLY | COPIES, READS, |a, k, r| search(a, k, r, RadiusByMember { may_store: false }), "Returns the members near a member."),
    on_keys("geosearch", -7, READONLY | COPIES, READS, |a, k, r| search(a, k, r, Search), "Returns the members inside a circle or a box."),
    on_keys("geosearchstore", -8, WRITE | DENYOOM, &[key(1, "OW update"), key(2, "RO access")], |a, k, r| search(a, k, r, SearchStore), "Stores the members inside a circle or a box."),
]};

fn geoadd(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let is_option = |index: &usize| ["NX", "XX", "CH"].iter().any(|name| args.is(*index, name));
    let first = 2 + (2..).take_while(is_option).count();
    let [only_new, only_existing, counts_changed] =
        ["NX", "XX", "CH"].map(|name| (2..first).any(|index| args.is(index, name)));
    if first == args.len() || !(args.len() - first).is_multiple_of(3) || (only_new && only_existing) {
        return Err(Error::SYNTAX);
    }
    let element =
        |index| Ok(Element { score: query::position(args, index)?.score(), member: args.at(index + 2) });
    let elements: SmallVec<Element<'_>, 8> =
        (first..args.len()).step_by(3).map(element).collect::<Result<_>>()?;
    let key = args.key(1, keyspace);
    let options = AddOptions { only_new, only_existing, counts_changed, ..AddOptions::default() };
    reply.count(add_elements(keyspace, key, options, &elements)?);
    Ok(())
}

fn geodist(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let unit_m = match args.len() {
        4 => 1.0,
        5 => query::unit_m(args, 4)?,
        _ => return Err(Error::SYNTAX),
    };
    let set = keyspace.sorted_set(args.key(1, keyspace))?;
    match [2, 3].map(|index| set.score(args.at(index)).map(Position::of_score)) {
        [Some(one), Some(other)] => text::write_distance(one.distance(other) / unit_m, reply),
        _ => reply.null(),
    }
    Ok(())
}

fn geohash(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let set = keyspace.sorted_set(args.key(1, keyspace))?;
    reply.array(args.len() - 2);
    for member in args.from(2) {
        match set.score(member) {
            Some(score) => reply.bulk(&Position::of_score(score).geohash()),
            None => reply.null(),
        }
    }
    Ok(())
}

fn geopos(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let set = keyspace.sorted_set(args.key(1, keyspace))?;
    reply.array(args.len() - 2);
    for member in args.from(2) {
        match set.score(member) {
            Some(score) => text::write_position(Position::of_score(score), reply),
            None => reply.resp().null_array(),
        }
    }
    Ok(())
}
