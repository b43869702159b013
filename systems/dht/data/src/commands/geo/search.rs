//! Finds the members inside an area, and returns or stores them.

use super::query::{self, Options, Order, Syntax};
use super::text;
use crate::commands::args::Args;
use crate::keyspace::Keyspace;
use crate::protocol::errors::Result;
use crate::protocol::reply::Reply;
use crate::values::geohash::{Area, Position};
use crate::values::sorted_set::{SortedSet, SortedSetRef, StoredElement};

#[derive(Clone, Copy, Debug)]
struct Match<'a> {
    element: StoredElement<'a>,
    distance_m: f64,
    /// The number of matches that were found earlier. It breaks ties when members at equal distances are sorted.
    number: usize,
}

pub(super) fn search(
    args: &Args<'_>,
    keyspace: &mut Keyspace<'_>,
    reply: &mut Reply<'_>,
    syntax: Syntax,
) -> Result {
    let seed = keyspace.set_seed();
    let set = keyspace.sorted_set(args.key(if syntax == Syntax::SearchStore { 2 } else { 1 }, keyspace))?;
    let (area, options) = query::parse(args, syntax, set)?;
    let matches = find(set, &area, &options);
    let Some(destination) = options.destination else {
        write_matches(&matches, area.unit_m, &options, reply);
        return Ok(());
    };
    let elements = matches.into_iter().map(|Match { element, distance_m, .. }| {
        let score = if options.stores_distance { distance_m / area.unit_m } else { element.score };
        StoredElement { score, ..element }
    });
    let result = SortedSet::of_stored(elements, seed);
    let event = if args.is(0, "GEOSEARCHSTORE") { "geosearchstore" } else { "georadiusstore" };
    reply.count(keyspace.store_sorted_set(args.key(destination, keyspace), result, event));
    Ok(())
}

fn find<'a>(set: SortedSetRef<'a>, area: &Area, options: &Options) -> Vec<Match<'a>> {
    let count = options.count.unwrap_or(usize::MAX);
    let mut matches: Vec<_> = area
        .score_ranges()
        .flat_map(|scores| set.range(set.count_below(scores.start)..set.count_below(scores.end)))
        .filter_map(|element| Some((element, area.distance_if_inside(Position::of_score(element.score))?)))
        .take(if options.takes_any { count } else { usize::MAX })
        .enumerate()
        .map(|(number, (element, distance_m))| Match { element, distance_m, number })
        .collect();
    if let Some(order) = options.order {
        let compare = |one: &Match<'_>, other: &Match<'_>| {
            let ascending = one.distance_m.total_cmp(&other.distance_m);
            let by_distance = if order == Order::NearestFirst { ascending } else { ascending.reverse() };
            by_distance.then(one.number.cmp(&other.number))
        };
        if count < matches.len() {
            matches.select_nth_unstable_by(count, compare);
            matches.truncate(count);
        }
        matches.sort_unstable_by(compare);
    }
    matches
}

fn write_matches(matches: &[Match<'_>], unit_m: f64, options: &Options, reply: &mut Reply<'_>) {
    reply.array(matches.len());
    for Match { element, distance_m, .. } in matches {
        if options.details() > 0 {
            reply.array(1 + options.details());
        }
        element.member.with_bytes(|member| reply.bulk(member));
        if options.with_distance {
            text::write_distance(distance_m / unit_m, reply);
        }
        if options.with_hash {
            reply.integer(element.score as i64);
        }
        if options.with_position {
            text::write_position(Position::of_score(element.score), reply);
        }
    }
}
