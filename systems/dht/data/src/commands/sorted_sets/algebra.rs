//! Unions, intersections and differences. An operand may also be a plain set, whose members all have the score 1.

use super::elements::Layout;
use crate::commands::args::Args;
use crate::commands::score::parse_score;
use crate::keyspace::sorted_sets::Operand;
use crate::keyspace::{Key, Keyspace};
use crate::protocol::errors::{Error, Result};
use crate::protocol::reply::Reply;
use crate::values::set_algebra::keyed_hasher;
use crate::values::sorted_set::{Element, SortedSet};
use ahash::RandomState;
use std::borrow::Cow;
use std::collections::{HashMap, HashSet};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Operation {
    Union,
    Intersection,
    Difference,
}

/// The way in which a command uses its result. This determines which options the command accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Output {
    Reply,
    Store,
    Count,
}

#[derive(Clone, Copy, Debug)]
enum Aggregate {
    Sum,
    Min,
    Max,
    /// The sum of the weights of the inputs that have the member.
    Count,
}

/// A score and a member. The member is normally borrowed. It is owned only if its set stores it as an integer, which must be converted
/// to text.
type Scored<'a> = (f64, Cow<'a, [u8]>);

#[derive(Clone, Copy, Debug)]
struct Input<'a> {
    operand: Operand<'a>,
    weight: f64,
    /// Whether every score counts as 1.
    ignores_scores: bool,
}

/// A parsed request with the values of its keys.
#[derive(Debug)]
struct Job<'a> {
    inputs: Vec<Input<'a>>,
    aggregate: Aggregate,
    with_scores: bool,
    count_max: usize,
    hasher: RandomState,
}

/// Redis defines ∞ × 0 and ∞ − ∞ as 0.
fn zero_if_nan(score: f64) -> f64 {
    if score.is_nan() { 0.0 } else { score }
}

impl Aggregate {
    fn combine(self, total: f64, score: f64) -> f64 {
        match self {
            Self::Sum | Self::Count => zero_if_nan(total + score),
            Self::Min if score < total => score,
            Self::Max if score > total => score,
            Self::Min | Self::Max => total,
        }
    }
}

impl<'a> Input<'a> {
    fn len(self) -> usize {
        match self.operand {
            Operand::Plain(set) => set.len(),
            Operand::Sorted(set) => set.len(),
        }
    }

    fn weighted(self, score: f64) -> f64 {
        if self.ignores_scores { self.weight } else { score * self.weight }
    }

    /// Returns the weighted score of a member, which may be NaN.
    fn score(self, member: &[u8]) -> Option<f64> {
        match self.operand {
            Operand::Plain(set) => set.contains(member).then_some(self.weight),
            Operand::Sorted(set) => set.score(member).map(|score| self.weighted(score)),
        }
    }

    /// Iterates over the members with their weighted scores.
    fn iter(self) -> Box<dyn Iterator<Item = Scored<'a>> + 'a> {
        match self.operand {
            Operand::Plain(set) => Box::new(set.iter().map(move |member| (self.weight, member.into()))),
            Operand::Sorted(set) => Box::new(
                set.iter()
                    .map(move |element| (zero_if_nan(self.weighted(element.score)), element.member.into())),
            ),
        }
    }
}

impl<'a> Job<'a> {
    /// Parses a request and looks up its keys. As in Redis, the types of the keys are checked before the options.
    fn parse(
        args: &Args<'_>,
        keyspace: &'a mut Keyspace<'_>,
        operation: Operation,
        output: Output,
    ) -> Result<Self> {
        let first = if output == Output::Store { 3 } else { 2 };
        let count = args.integer(first - 1)?;
        if count < 1 {
            let name = String::from_utf8_lossy(args.at(0)).to_ascii_lowercase();
            return Err(format!("ERR at least 1 input key is needed for '{name}' command").into());
        }
        if count as usize > args.len() - first {
            return Err(Error::SYNTAX);
        }
        let end = first + count as usize;
        let keys: Vec<Key<'_>> = (first..end).map(|index| args.key(index, keyspace)).collect();
        let seed = keyspace.random().next_u64();
        let mut job = Self {
            inputs: keyspace
                .operands(&keys)?
                .into_iter()
                .map(|operand| Input { operand, weight: 1.0, ignores_scores: false })
                .collect(),
            aggregate: Aggregate::Sum,
            with_scores: false,
            count_max: usize::MAX,
            hasher: keyed_hasher(seed),
        };
        job.parse_options(args, end, operation, output)?;
        if operation != Operation::Difference {
            // Sort the inputs by size, because an intersection iterates over the smallest input. The inputs of a union are sorted too,
            // because Redis adds the scores in this order, and the order affects rounding.
            job.inputs.sort_by_key(|input| input.len());
        }
        Ok(job)
    }

    fn parse_options(
        &mut self,
        args: &Args<'_>,
        mut index: usize,
        operation: Operation,
        output: Output,
    ) -> Result {
        let combines_scores = operation != Operation::Difference && output != Output::Count;
        while index < args.len() {
            let following = args.len() - index - 1;
            if combines_scores && following >= self.inputs.len() && args.is(index, "WEIGHTS") {
                for input in &mut self.inputs {
                    index += 1;
                    input.weight = parse_score(args.at(index)).ok_or("ERR weight value is not a float")?;
                }
            } else if combines_scores && args.is(index, "AGGREGATE") {
                index += 1;
                let choices = [
                    ("SUM", Aggregate::Sum),
                    ("MIN", Aggregate::Min),
                    ("MAX", Aggregate::Max),
                    ("COUNT", Aggregate::Count),
                ];
                self.aggregate = args.choice(index, &choices).ok_or(Error::SYNTAX)?;
                self.inputs
                    .iter_mut()
                    .for_each(|input| input.ignores_scores = matches!(self.aggregate, Aggregate::Count));
            } else if output == Output::Reply && args.is(index, "WITHSCORES") {
                self.with_scores = true;
            } else if output == Output::Count && following >= 1 && args.is(index, "LIMIT") {
                index += 1;
                let limit = args.count(index, 0, "ERR LIMIT can't be negative")?;
                self.count_max = if limit == 0 { usize::MAX } else { limit };
            } else {
                return Err(Error::SYNTAX);
            }
            index += 1;
        }
        Ok(())
    }

    /// Returns the result in ascending order.
    fn run(&self, operation: Operation) -> Vec<Scored<'a>> {
        let mut result = match operation {
            Operation::Union => self.union(),
            Operation::Intersection => self.intersection().collect(),
            Operation::Difference => self.difference(),
        };
        // The stable sort takes advantage of the ascending runs that the inputs leave.
        result.sort_by(|one, other| one.partial_cmp(other).expect("a score is a number"));
        result
    }

    fn union(&self) -> Vec<Scored<'a>> {
        let capacity = self.inputs.iter().rev().take(2).map(|input| input.len()).sum();
        let mut indexes = HashMap::with_capacity_and_hasher(capacity, self.hasher.clone());
        let mut result: Vec<Scored<'a>> = Vec::with_capacity(capacity);
        for (score, member) in self.inputs.iter().flat_map(|input| input.iter()) {
            let index = *indexes.entry(member.clone()).or_insert(result.len());
            match result.get_mut(index) {
                Some((total, _)) => *total = self.aggregate.combine(*total, score),
                None => result.push((score, member)),
            }
        }
        result
    }

    fn intersection(&self) -> impl Iterator<Item = Scored<'a>> {
        self.inputs[0].iter().filter_map(|(score, member)| {
            let combine =
                |total, input: &Input<'_>| Some(self.aggregate.combine(total, input.score(&member)?));
            Some((self.inputs[1..].iter().try_fold(score, combine)?, member))
        })
    }

    /// Returns the elements of the first input that are in no other input. Inputs that are much smaller than the first are merged into one
    /// hash set, so that each element needs one look-up for all of those inputs together.
    fn difference(&self) -> Vec<Scored<'a>> {
        let first = self.inputs[0];
        let (small, large): (Vec<Input<'a>>, _) =
            self.inputs[1..].iter().partition(|input| input.len() < first.len() / 2);
        let mut excluded = HashSet::with_hasher(self.hasher.clone());
        excluded.extend(small.into_iter().flat_map(Input::iter).map(|(_, member)| member));
        first
            .iter()
            .filter(|(_, member)| {
                !excluded.contains(member) && large.iter().all(|input| input.score(member).is_none())
            })
            .collect()
    }
}

fn as_element<'a>((score, member): &'a Scored<'_>) -> Element<'a> {
    Element { score: *score, member }
}

/// ZUNION, ZINTER and ZDIFF.
pub(super) fn combine(
    args: &Args<'_>,
    keyspace: &mut Keyspace<'_>,
    reply: &mut Reply<'_>,
    operation: Operation,
) -> Result {
    let job = Job::parse(args, keyspace, operation, Output::Reply)?;
    Layout::new(job.with_scores, reply).write_all(job.run(operation).iter().map(as_element), reply);
    Ok(())
}

/// ZUNIONSTORE, ZINTERSTORE and ZDIFFSTORE.
pub(super) fn store(
    args: &Args<'_>,
    keyspace: &mut Keyspace<'_>,
    reply: &mut Reply<'_>,
    operation: Operation,
) -> Result {
    let seed = keyspace.set_seed();
    let scored = Job::parse(args, keyspace, operation, Output::Store)?.run(operation);
    let result = SortedSet::of(scored.iter().map(as_element).collect(), seed);
    let event = match operation {
        Operation::Union => "zunionstore",
        Operation::Intersection => "zinterstore",
        Operation::Difference => "zdiffstore",
    };
    reply.count(keyspace.store_sorted_set(args.key(1, keyspace), result, event));
    Ok(())
}

pub(super) fn zintercard(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let job = Job::parse(args, keyspace, Operation::Intersection, Output::Count)?;
    reply.count(job.intersection().take(job.count_max).count());
    Ok(())
}
