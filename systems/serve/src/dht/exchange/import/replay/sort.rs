//! Replays `SORT … STORE`, which servers log as it was sent.
//!
//! If the source is a set or a sorted set, or a pattern refers to an unknown value, the elements of the result are unknown.

use super::keyspace::{Failure, Keyspace, WRONG_TYPE, integer};
use super::opaque::store;
use crate::dht::exchange::import::command::Word;
use crate::dht::exchange::import::elements::List;
use crate::dht::exchange::import::record::{Entry, Kind, Value};
use crate::dht::exchange::import::text::Text;
use std::cmp::Ordering;

/// Executes a command, or returns `None` if it is not `SORT`.
pub(super) fn execute(
    keyspace: &mut Keyspace,
    name: &str,
    arguments: &[Word],
) -> Option<Result<(), Failure>> {
    let ("SORT", [key, options @ ..]) = (name, arguments) else { return None };
    Some(Options::parse(options).and_then(|options| sort_and_store(keyspace, key, &options)))
}

#[derive(Default)]
struct Options {
    by: Option<Vec<u8>>,
    /// Whether a `BY` pattern has no `*`.
    keeps_order: bool,
    get: Vec<Vec<u8>>,
    skip: usize,
    count: Option<usize>,
    is_descending: bool,
    is_alphabetic: bool,
    destination: Option<Vec<u8>>,
}

impl Options {
    fn parse(words: &[Word]) -> Result<Self, Failure> {
        let mut options = Self::default();
        let mut words = words.iter();
        while let Some(word) = words.next() {
            let mut argument = || words.next().ok_or(Failure::Unsupported);
            match &*word.keyword() {
                "ASC" | "DESC" => options.is_descending = word.is("DESC"),
                "ALPHA" => options.is_alphabetic = true,
                "BY" => options.keeps_order |= !options.by.insert(argument()?.to_vec()?).contains(&b'*'),
                "GET" => options.get.push(argument()?.to_vec()?),
                "STORE" => options.destination = Some(argument()?.to_vec()?),
                "LIMIT" => {
                    options.skip = integer(argument()?)?.max(0) as usize;
                    options.count = integer(argument()?)?.try_into().ok();
                }
                _ => return Err(Failure::Unsupported),
            }
        }
        Ok(options)
    }
}

/// Why `SORT` has no result.
enum Stop {
    Unknown,
    Failed(Failure),
}

impl From<std::io::Error> for Stop {
    fn from(error: std::io::Error) -> Self {
        Self::Failed(error.into())
    }
}

fn sort_and_store(keyspace: &mut Keyspace, key: &Word, options: &Options) -> Result<(), Failure> {
    let Some(destination) = options.destination.clone() else { return Ok(()) };
    match sort(keyspace, key, options) {
        Ok(list) if list.is_empty() => drop(keyspace.current().remove(&destination)),
        Ok(list) => keyspace.insert(destination, Entry { value: Value::List(list), expiry: None }),
        Err(Stop::Unknown) => store(keyspace, destination, Kind::List),
        Err(Stop::Failed(failure)) => return Err(failure),
    }
    Ok(())
}

fn sort(keyspace: &mut Keyspace, key: &Word, options: &Options) -> Result<List, Stop> {
    let mut elements = match keyspace.current().get(&key.to_vec()?).map(|entry| &entry.value) {
        None => Vec::new(),
        Some(Value::List(list)) => list.iter().map(Text::to_vec).collect::<Result<_, _>>()?,
        Some(Value::Opaque(_)) => return Err(Stop::Unknown),
        Some(_) => return Err(Stop::Failed(WRONG_TYPE)),
    };
    if !options.keeps_order {
        elements = order(keyspace, elements, options)?;
    } else if options.is_descending {
        elements.reverse();
    }
    let mut result = List::new();
    for element in elements.into_iter().skip(options.skip).take(options.count.unwrap_or(usize::MAX)) {
        for pattern in &options.get {
            result.push_back(Text::Memory(look_up(keyspace, pattern, &element)?.unwrap_or_default().into()));
        }
        if options.get.is_empty() {
            result.push_back(Text::Memory(element.into()));
        }
    }
    Ok(result)
}

/// Sorts by a score and then by a text. With `ALPHA`, the score is 0 and the text is the weight. Otherwise the score is
/// the weight, and the element itself breaks ties.
fn order(keyspace: &mut Keyspace, elements: Vec<Vec<u8>>, options: &Options) -> Result<Vec<Vec<u8>>, Stop> {
    let mut ranked = Vec::new();
    for element in elements {
        let weight = look_up(keyspace, options.by.as_deref().unwrap_or(b"#"), &element)?;
        let rank = if options.is_alphabetic {
            (0.0, weight)
        } else {
            (weight.map_or(Ok(0.0), |weight| score(&weight))?, Some(element.clone()))
        };
        ranked.push((rank, element));
    }
    ranked.sort_by(|(left, _), (right, _)| {
        let ordering = left.partial_cmp(right).unwrap_or(Ordering::Equal);
        if options.is_descending { ordering.reverse() } else { ordering }
    });
    Ok(ranked.into_iter().map(|(_, element)| element).collect())
}

/// Parses a decimal number. The server's `strtod` may have accepted other forms, so any other form makes the result unknown
/// instead of being an error.
fn score(weight: &[u8]) -> Result<f64, Stop> {
    if weight.is_empty() {
        return Ok(0.0);
    }
    let number = str::from_utf8(weight).ok().and_then(|text| text.parse::<f64>().ok());
    number.filter(|number| !number.is_nan()).ok_or(Stop::Unknown)
}

/// Resolves a pattern. `#` gives the element itself, `prefix*suffix` the value of a string, and `prefix*suffix->field` the
/// value of a hash field.
fn look_up(keyspace: &mut Keyspace, pattern: &[u8], element: &[u8]) -> Result<Option<Vec<u8>>, Stop> {
    if pattern == b"#" {
        return Ok(Some(element.to_vec()));
    }
    let Some(star) = pattern.iter().position(|byte| *byte == b'*') else { return Ok(None) };
    let rest = &pattern[star + 1..];
    let (suffix, field) = match rest.windows(2).position(|pair| pair == b"->") {
        Some(arrow) if arrow + 2 < rest.len() => (&rest[..arrow], Some(&rest[arrow + 2..])),
        _ => (rest, None),
    };
    let key = [&pattern[..star], element, suffix].concat();
    let text = match (keyspace.current().get_mut(&key).map(|entry| &mut entry.value), field) {
        (Some(Value::String(text)), None) => Some(&*text),
        (Some(Value::Hash(hash)), Some(field)) => hash.get(field).map(|field| &field.value),
        (Some(Value::Unknown(_)), None) => return Err(Stop::Unknown),
        (Some(Value::Opaque(opaque)), Some(_)) if opaque.kind == Kind::Hash => return Err(Stop::Unknown),
        _ => None,
    };
    Ok(text.map(Text::to_vec).transpose()?)
}
