//! The model's sorted-set commands. All scores are integers.

use super::lists::range;
use super::{Database, Outcome, Value, integer, unknown};
use crate::resp::{Bytes, Reply};
use std::collections::BTreeMap;

type Scores = BTreeMap<Bytes, i64>;

pub(super) fn execute(database: &mut Database, words: &[&[u8]]) -> Outcome {
    let (destination, result): (_, Scores) = match *words {
        [b"ZRANGESTORE", destination, source, start, end] => {
            (destination, range(&ordered(&database.sorted_set(source)?), start, end).into_iter().collect())
        }
        [name @ (b"ZUNIONSTORE" | b"ZINTERSTORE"), destination, b"2", one, other, b"AGGREGATE", b"MAX"] => {
            let (one, other) = (operand(database, one)?, operand(database, other)?);
            let is_kept = |member: &&Bytes| {
                name == b"ZUNIONSTORE" || (one.contains_key(*member) && other.contains_key(*member))
            };
            let highest = |member: &Bytes| {
                (member.clone(), *one.get(member).max(other.get(member)).expect("it is a member"))
            };
            (destination, one.keys().chain(other.keys()).filter(is_kept).map(highest).collect())
        }
        _ => {
            let mut scores = database.sorted_set(words[1])?;
            let reply = execute_on_scores(&mut scores, words);
            database.update(words[1], Value::SortedSet(scores));
            return Ok(reply);
        }
    };
    let count = result.len();
    database.replace(destination, Value::SortedSet(result));
    Ok(Reply::count(count))
}

fn execute_on_scores(scores: &mut Scores, words: &[&[u8]]) -> Reply {
    let remove = |members: &[(Bytes, i64)], scores: &mut Scores| {
        Reply::count(members.iter().filter_map(|(member, _)| scores.remove(member)).count())
    };
    let mut all = ordered(scores);
    match (words[0], &words[2..]) {
        (b"ZADD", pairs) => Reply::count(
            pairs
                .chunks(2)
                .filter(|pair| scores.insert(Bytes::new(pair[1]), integer(pair[0])).is_none())
                .count(),
        ),
        (b"ZINCRBY", [by, member]) => {
            let score = scores.entry(Bytes::new(member)).or_default();
            *score += integer(by);
            score_reply(*score)
        }
        (b"ZREM", members) => {
            Reply::count(members.iter().filter_map(|member| scores.remove(*member)).count())
        }
        (b"ZCARD", []) => Reply::count(scores.len()),
        (b"ZSCORE", [member]) => scores.get(*member).copied().map_or(Reply::Nil, score_reply),
        (b"ZRANK", [member]) => {
            all.iter().position(|(other, _)| **other == **member).map_or(Reply::Nil, Reply::count)
        }
        (b"ZRANGE", [start, end, b"WITHSCORES"]) => with_scores(&range(&all, start, end)),
        (b"ZREMRANGEBYRANK", [start, end]) => remove(&range(&all, start, end), scores),
        (b"ZREMRANGEBYSCORE", [least, most]) => {
            all.retain(|(_, score)| (integer(least)..=integer(most)).contains(score));
            remove(&all, scores)
        }
        (name @ (b"ZPOPMIN" | b"ZPOPMAX"), [count]) => {
            if name == b"ZPOPMAX" {
                all.reverse();
            }
            all.truncate(integer(count) as usize);
            remove(&all, scores);
            with_scores(&all)
        }
        _ => unknown(words),
    }
}

/// A set counts as a sorted set whose scores are 1.
fn operand(database: &Database, key: &[u8]) -> Outcome<Scores> {
    database
        .sorted_set(key)
        .or_else(|_| Ok(database.set(key)?.into_iter().map(|member| (member, 1)).collect()))
}

fn ordered(scores: &Scores) -> Vec<(Bytes, i64)> {
    let mut all: Vec<_> = scores.clone().into_iter().collect();
    all.sort_by_key(|(_, score)| *score);
    all
}

fn with_scores(members: &[(Bytes, i64)]) -> Reply {
    let pairs = members.iter().map(|(member, score)| vec![Reply::Bulk(member.clone()), score_reply(*score)]);
    Reply::Array(pairs.clone().flatten().collect())
        .or_in_resp3(&format!("*{}", members.len()), pairs.map(Reply::Array))
}

fn score_reply(score: i64) -> Reply {
    Reply::Bulk(Bytes::new(score.to_string())).or_in_resp3(&format!(",{score}"), [])
}
