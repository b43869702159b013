//! The commands that read, count, store or remove a range of a sorted set, including those that pop elements from one end.

use super::elements::Layout;
use super::interval::{By, Interval, Order};
use crate::commands::args::Args;
use crate::commands::attempt::Attempt;
use crate::commands::long_replies::continue_later;
use crate::commands::pops::{self, MultiPop};
use crate::config::keyspace_events::Class;
use crate::keyspace::Keyspace;
use crate::keyspace::sorted_sets::SortedSetEditor;
use crate::protocol::continuation::Output;
use crate::protocol::errors::{Error, Result};
use crate::protocol::reply::Reply;
use crate::values::Type;
use crate::values::sorted_set::{SortedSet, SortedSetRef};
use core::ops::Range;

/// The arguments of ZRANGE after its key.
#[derive(Clone, Copy, Debug)]
struct Query<'r> {
    interval: Interval<'r>,
    order: Order,
    offset: usize,
    count_max: usize,
    with_scores: bool,
}

impl<'r> Query<'r> {
    /// Parses the words from `first` on. Older commands such as ZRANGEBYSCORE pass fixed values for `by` and `order`, and then BYSCORE,
    /// BYLEX and REV are not accepted.
    fn parse(args: &Args<'r>, first: usize, mut by: Option<By>, mut order: Option<Order>) -> Result<Self> {
        let mut with_scores = false;
        let (mut offset, mut count) = (0, -1);
        let mut index = first + 2;
        while index < args.len() {
            if args.is(index, "WITHSCORES") && !args.is(0, "ZRANGESTORE") {
                with_scores = true;
            } else if args.is(index, "LIMIT") && index + 2 < args.len() {
                (offset, count) = (args.integer(index + 1)?, args.integer(index + 2)?);
                index += 2;
            } else if order.is_none() && args.is(index, "REV") {
                order = Some(Order::Descending);
            } else if by.is_none() {
                by = Some(
                    args.choice(index, &[("BYSCORE", By::Score), ("BYLEX", By::Member)])
                        .ok_or(Error::SYNTAX)?,
                );
            } else {
                return Err(Error::SYNTAX);
            }
            index += 1;
        }
        let by = by.unwrap_or(By::Rank);
        let order = order.unwrap_or(Order::Ascending);
        if by == By::Rank && count != -1 {
            return Err(
                "ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX"
                    .into(),
            );
        }
        if by == By::Member && with_scores {
            return Err("ERR syntax error, WITHSCORES not supported in combination with BYLEX".into());
        }
        Ok(Self {
            interval: Interval::parse(args, first, by, order)?,
            order,
            // A negative offset selects nothing, and a negative count means that there is no limit.
            offset: if by == By::Rank { 0 } else { usize::try_from(offset).unwrap_or(usize::MAX) },
            count_max: usize::try_from(count).unwrap_or(usize::MAX),
            with_scores,
        })
    }

    /// Returns the positions of the selected elements, counted in the query's order.
    fn positions(self, set: SortedSetRef<'_>) -> Range<usize> {
        let Range { start, end } = self.interval.positions(set, self.order, self.offset);
        start..end.min(start.saturating_add(self.count_max))
    }
}

/// `ZRANGE key start stop [BYSCORE | BYLEX] [REV] [LIMIT offset count] [WITHSCORES]`, or an older command such as ZRANGEBYSCORE, for which
/// `form` gives the kind of interval and the order.
pub(super) fn zrange(
    args: &Args<'_>,
    keyspace: &mut Keyspace<'_>,
    reply: &mut Reply<'_>,
    form: Option<(By, Order)>,
) -> Result {
    let (by, order) = form.unzip();
    let query = Query::parse(args, 2, by, order)?;
    let key = args.key(1, keyspace);
    let set = keyspace.sorted_set(key)?;
    let layout = Layout::new(query.with_scores, reply);
    let order = query.order;
    let mut left = query.positions(set);
    layout.begin(left.len(), reply);
    let mut step = move |set: SortedSetRef<'_>, output: &mut Output<'_>| {
        let elements = set.range(order.mirror(left.clone(), set.len()));
        left.start += match order {
            Order::Ascending => output.fill(elements, |element, into| layout.write(element, into)),
            Order::Descending => output.fill(elements.rev(), |element, into| layout.write(element, into)),
        };
        left.len()
    };
    if let left @ 1.. = step(set, &mut reply.first_step()) {
        continue_later(key, keyspace, reply, left, move |set: &mut SortedSet, output| {
            step(SortedSet::as_ref(set), output) == 0
        });
    }
    Ok(())
}

pub(super) fn zrangestore(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let query = Query::parse(args, 3, None, None)?;
    let seed = keyspace.set_seed();
    let set = keyspace.sorted_set(args.key(2, keyspace))?;
    let result = SortedSet::of_stored(set.range(query.order.mirror(query.positions(set), set.len())), seed);
    reply.count(keyspace.store_sorted_set(args.key(1, keyspace), result, "zrangestore"));
    Ok(())
}

/// ZCOUNT and ZLEXCOUNT.
pub(super) fn count(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>, by: By) -> Result {
    let interval = Interval::parse(args, 2, by, Order::Ascending)?;
    let set = keyspace.sorted_set(args.key(1, keyspace))?;
    reply.count(interval.positions(set, Order::Ascending, 0).len());
    Ok(())
}

/// ZREMRANGEBYRANK, ZREMRANGEBYSCORE and ZREMRANGEBYLEX.
pub(super) fn remove(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>, by: By) -> Result {
    let interval = Interval::parse(args, 2, by, Order::Ascending)?;
    let key = args.key(1, keyspace);
    let event = match by {
        By::Rank => "zremrangebyrank",
        By::Score => "zremrangebyscore",
        By::Member => "zremrangebylex",
    };
    let is_whole = keyspace.edit_sorted_set(key, |set| {
        let ranks = interval.positions(set.as_ref(), Order::Ascending, 0);
        reply.count(ranks.len());
        let is_whole = ranks.len() == set.as_ref().len();
        if !is_whole {
            set.remove_range(ranks);
            set.notify(event);
        }
        is_whole
    })?;
    if is_whole {
        // Remove the whole key instead of its elements, so that its memory is freed in steps.
        keyspace.remove_emptied(key, Class::SORTED_SET, event);
    }
    Ok(())
}

fn pop_event(order: Order) -> &'static str {
    match order {
        Order::Ascending => "zpopmin",
        Order::Descending => "zpopmax",
    }
}

/// Removes the first `count_max` elements in `order`, and writes them as an array.
fn pop(
    set: &mut SortedSetEditor<'_, '_>,
    order: Order,
    count_max: usize,
    layout: Layout,
    reply: &mut Reply<'_>,
) {
    let len = set.as_ref().len();
    let ranks = order.mirror(0..count_max.min(len), len);
    let elements = set.as_ref().range(ranks.clone());
    match order {
        Order::Ascending => layout.write_all(elements, reply),
        Order::Descending => layout.write_all(elements.rev(), reply),
    }
    set.remove_range(ranks);
    set.notify(pop_event(order));
}

/// `ZPOPMIN key [count]` and ZPOPMAX.
pub(super) fn zpop(
    args: &Args<'_>,
    keyspace: &mut Keyspace<'_>,
    reply: &mut Reply<'_>,
    order: Order,
) -> Result {
    let (count, layout) = match args.len() {
        2 => (1, Layout::Flat),
        3 => (args.count(2, 0, "ERR value is out of range, must be positive")?, Layout::new(true, reply)),
        _ => return Err(Error::SYNTAX),
    };
    keyspace.edit_sorted_set(args.key(1, keyspace), |set| pop(set, order, count, layout, reply))
}

/// `BZPOPMIN key [key ...] timeout` and BZPOPMAX.
pub(super) fn bzpop(
    args: &Args<'_>,
    keyspace: &mut Keyspace<'_>,
    reply: &mut Reply<'_>,
    attempt: &mut Attempt<'_>,
    order: Order,
) -> Result {
    let last = args.len() - 1;
    let condition = pops::condition(1..last, Type::SortedSet, args.at(last), keyspace.now_ms())?;
    let Some(key) = attempt.source(condition, args, keyspace, reply)? else { return Ok(()) };
    reply.array(3);
    reply.bulk(key.name);
    keyspace.edit_sorted_set(key, |set| {
        let rank = order.mirror(0..1, set.as_ref().len());
        set.as_ref().range(rank.clone()).for_each(|element| Layout::Flat.write(element, &mut reply.resp()));
        set.remove_range(rank);
        set.notify(pop_event(order));
    })
}

const ENDS: &[(&str, Order)] = &[("MIN", Order::Ascending), ("MAX", Order::Descending)];

/// `ZMPOP numkeys key [key ...] MIN | MAX [COUNT count]`
pub(super) fn zmpop(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    pop_from_first(MultiPop::parse(args, 1, ENDS)?, b"0", args, keyspace, reply, &mut Attempt::Immediate)
}

/// `BZMPOP timeout numkeys key [key ...] MIN | MAX [COUNT count]`
pub(super) fn bzmpop(
    args: &Args<'_>,
    keyspace: &mut Keyspace<'_>,
    reply: &mut Reply<'_>,
    attempt: &mut Attempt<'_>,
) -> Result {
    pop_from_first(MultiPop::parse(args, 2, ENDS)?, args.at(1), args, keyspace, reply, attempt)
}

fn pop_from_first(
    MultiPop { keys, end, count }: MultiPop<Order>,
    timeout: &[u8],
    args: &Args<'_>,
    keyspace: &mut Keyspace<'_>,
    reply: &mut Reply<'_>,
    attempt: &mut Attempt<'_>,
) -> Result {
    let condition = pops::condition(keys, Type::SortedSet, timeout, keyspace.now_ms())?;
    let Some(key) = attempt.source(condition, args, keyspace, reply)? else { return Ok(()) };
    reply.array(2);
    reply.bulk(key.name);
    keyspace.edit_sorted_set(key, |set| pop(set, end, count, Layout::Pairs, reply))
}
