//! Finds the anomalies of each transaction and each key, and derives the dependencies between transactions.
//!
//! For each key, one read is chosen as the *reference*. This is normally the final read, which is sent after the load has ended. If the
//! key has no final read, its longest read is chosen. All other reads of the key must be prefixes of the reference. RPUSH returns the new
//! length of the list, which is the position of the appended value. Acknowledged appends can therefore be ordered even if no read returned
//! their values.

use super::anomalies::{Anomalies, AnomalyKind, Explanation};
use super::cycles::report_cycles;
use super::graph::{Dependency, Edge, Graph};
use super::transaction::{Outcome, Transaction};
use crate::measurement::lost_writes::WriteCounts;
use crate::plan::Step;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Default, PartialEq, Eq, Serialize)]
pub(crate) struct OutcomeCounts {
    pub(crate) ok: u64,
    pub(crate) failed: u64,
    pub(crate) unknown: u64,
}

#[derive(Debug, Serialize)]
pub(crate) struct Findings {
    /// The outcomes of all transactions except successful final reads.
    pub(crate) transactions: OutcomeCounts,
    pub(crate) writes: WriteCounts,
    #[serde(flatten)]
    pub(crate) anomalies: Anomalies,
}

#[derive(Clone, Copy)]
struct Append {
    writer: u32,
    value: u32,
    length: u32,
    /// Whether the same transaction appends to the key again.
    is_intermediate: bool,
}

#[derive(Clone, Copy)]
struct Read<'a> {
    reader: u32,
    values: &'a [u32],
}

/// All appends to one key, sorted by value, and the acknowledged reads of that key.
#[derive(Default)]
struct KeyHistory<'a> {
    key: u32,
    appends: Vec<Append>,
    reads: Vec<Read<'a>>,
}

impl KeyHistory<'_> {
    fn append_of(&self, value: u32) -> Option<Append> {
        self.appends.binary_search_by_key(&value, |append| append.value).ok().map(|index| self.appends[index])
    }
}

/// The appends whose position in a list is known. The map's key is the length of the list after the append.
type Order = BTreeMap<u32, Append>;

struct Checker<'a> {
    history: &'a [Transaction],
    findings: Findings,
    edges: Vec<Edge>,
}

/// Checks a history for strict serializability. No value may be appended to the same key twice.
pub(crate) fn check_transactions(history: &[Transaction]) -> Findings {
    let findings = Findings {
        transactions: OutcomeCounts::default(),
        writes: WriteCounts::default(),
        anomalies: Anomalies::new(),
    };
    let mut checker = Checker { history, findings, edges: Vec::new() };
    (0..history.len() as u32).for_each(|index| checker.check_transaction(index));
    group_by_key(history).for_each(|of_key| checker.check_key(&of_key));
    let Checker { mut findings, edges, .. } = checker;
    report_cycles(&Graph::new(history, edges), history, &mut findings.anomalies);
    findings
}

fn group_by_key(history: &[Transaction]) -> impl Iterator<Item = KeyHistory<'_>> {
    let mut keys = BTreeMap::new();
    for (index, transaction) in (0..).zip(history) {
        for (position, step) in transaction.steps.iter().enumerate() {
            let key = step.key();
            let of_key = keys.entry(key).or_insert_with(|| KeyHistory { key, ..KeyHistory::default() });
            match *step {
                Step::Append { value, length, .. } => {
                    let later = &transaction.steps[position + 1..];
                    let is_intermediate = later.iter().any(|step| step.is_append() && step.key() == key);
                    of_key.appends.push(Append { writer: index, value, length, is_intermediate });
                }
                Step::Read { ref values, .. } if transaction.is_acknowledged() => {
                    of_key.reads.push(Read { reader: index, values });
                }
                Step::Read { .. } => {}
            }
        }
    }
    keys.into_values().map(|mut of_key| {
        of_key.appends.sort_unstable_by_key(|append| append.value);
        of_key
    })
}

/// Checks the steps of one acknowledged transaction. Returns a key whose list changed its length between two steps in a way that the
/// transaction's own appends do not explain.
fn inconsistent_key(steps: &[Step]) -> Option<u32> {
    let length_after = |step: &Step| match step {
        Step::Append { length, .. } => *length as usize,
        Step::Read { values, .. } => values.len(),
    };
    steps.iter().enumerate().find_map(|(position, step)| {
        let previous = steps[..position].iter().rfind(|previous| previous.key() == step.key())?;
        (length_after(step) != length_after(previous) + usize::from(step.is_append())).then_some(step.key())
    })
}

impl<'a> Checker<'a> {
    fn outcome(&self, index: u32) -> &'a Outcome {
        &self.history[index as usize].outcome
    }

    fn report(&mut self, kind: AnomalyKind, explain: impl FnOnce() -> Explanation) {
        self.findings.anomalies.add(kind, self.history, explain);
    }

    fn depend(&mut self, from: u32, to: u32, dependency: Dependency) {
        if from != to {
            self.edges.push(Edge { from, to, dependency });
        }
    }

    fn check_transaction(&mut self, index: u32) {
        match self.outcome(index) {
            Outcome::Ok => {
                self.findings.transactions.ok += 1;
                if let Some(key) = inconsistent_key(&self.history[index as usize].steps) {
                    self.report(AnomalyKind::Internal, || {
                        (format!("the results of T{index} for key {key} contradict each other"), vec![index])
                    });
                }
            }
            Outcome::FinalRead => {}
            Outcome::Failed => self.findings.transactions.failed += 1,
            Outcome::Unknown => self.findings.transactions.unknown += 1,
            Outcome::Garbled(why) => {
                self.findings.transactions.unknown += 1;
                self.report(AnomalyKind::Garbage, || {
                    (format!("T{index} got a wrong reply: {why}"), vec![index])
                });
            }
        }
    }

    fn check_key(&mut self, of_key: &KeyHistory<'_>) {
        let is_final = |read: &Read<'_>| *self.outcome(read.reader) == Outcome::FinalRead;
        let reference = of_key.reads.iter().copied().max_by_key(|read| (is_final(read), read.values.len()));
        if !reference.as_ref().is_some_and(is_final) {
            self.findings.writes.unread_keys += 1;
        }
        let mut order = reference.map(|read| self.check_values(of_key, read)).unwrap_or_default();
        self.place_appends(of_key, reference, &mut order);
        for (earlier, later) in order.values().zip(order.values().skip(1)) {
            self.depend(earlier.writer, later.writer, Dependency::WriteWrite(of_key.key));
        }
        let Some(reference) = reference else { return };
        for &read in &of_key.reads {
            if reference.values.starts_with(read.values) {
                self.place_read(of_key.key, read, &order);
            } else {
                self.report(AnomalyKind::IncompatibleOrder, || {
                    explain_difference(of_key.key, read, reference)
                });
                self.check_values(of_key, read);
            }
        }
    }

    /// Checks the values that a read returned. A value is reported if it was never sent, occurs twice, or comes from a failed append.
    /// Returns the order of the other values.
    fn check_values(&mut self, of_key: &KeyHistory<'_>, Read { reader, values }: Read<'_>) -> Order {
        let (mut seen, mut order) = (BTreeSet::new(), Order::new());
        for (length, &value) in (1..).zip(values) {
            let read = || format!("T{reader} read {value} in key {}", of_key.key);
            match of_key.append_of(value) {
                None => {
                    self.report(AnomalyKind::Garbage, || (read() + ", which was never sent", vec![reader]))
                }
                Some(Append { writer, .. }) if !seen.insert(value) => {
                    self.report(AnomalyKind::Duplicate, || (read() + " twice", vec![writer, reader]));
                }
                Some(Append { writer, .. }) if *self.outcome(writer) == Outcome::Failed => {
                    self.report(AnomalyKind::AbortedRead, || {
                        (format!("{}, although its append in T{writer} failed", read()), vec![writer, reader])
                    });
                }
                Some(append) => {
                    order.insert(length, append);
                }
            }
        }
        order
    }

    /// Compares each append with the reference. If the key has no final read, an acknowledged append that is missing from the reference is
    /// added to `order`, at the position that RPUSH returned.
    fn place_appends(&mut self, of_key: &KeyHistory<'_>, reference: Option<Read<'_>>, order: &mut Order) {
        let key = of_key.key;
        let positions: BTreeMap<u32, u32> =
            order.iter().map(|(length, append)| (append.value, *length)).collect();
        let reader = reference.map(|read| read.reader);
        let final_reader = reader.filter(|reader| *self.outcome(*reader) == Outcome::FinalRead);
        for &append @ Append { writer, value, length, .. } in &of_key.appends {
            let position = positions.get(&value).copied();
            if *self.outcome(writer) != Outcome::Ok {
                // The append was not acknowledged. If the reference lacks its value, the append took effect either after the reference
                // was read or never. Ordering the writer after the reader is safe in both cases: a writer that never took effect has no
                // outgoing edge, so it cannot be part of a cycle.
                if let (None, Some(reader)) = (position, reader) {
                    self.depend(reader, writer, Dependency::ReadWrite(key));
                }
                continue;
            }
            self.findings.writes.acknowledged += 1;
            let appended = || format!("T{writer} appended {value} to key {key}");
            match (position, final_reader) {
                (Some(position), _) if position == length => {}
                (None, Some(reader)) => {
                    self.findings.writes.lost += 1;
                    self.report(AnomalyKind::LostAppend, || {
                        (
                            format!("{}, but the final read T{reader} lacks it", appended()),
                            vec![writer, reader],
                        )
                    });
                }
                (None, None) if !order.contains_key(&length) => {
                    order.insert(length, append);
                }
                (Some(_), _) | (None, None) => {
                    let other =
                        reader.filter(|_| position.is_some()).unwrap_or_else(|| order[&length].writer);
                    self.report(AnomalyKind::WrongLength, || {
                        (
                            format!("{} at position {length}, which contradicts T{other}", appended()),
                            vec![writer, other],
                        )
                    });
                }
            }
        }
    }

    /// Orders a read after the last append that it returned, and before the next append.
    fn place_read(&mut self, key: u32, Read { reader, values }: Read<'_>, order: &Order) {
        let length = values.len() as u32;
        if let Some(&Append { writer, value, is_intermediate, .. }) = order.get(&length) {
            self.depend(writer, reader, Dependency::WriteRead(key));
            if is_intermediate && writer != reader {
                return self.report(AnomalyKind::IntermediateRead, || {
                    let sentence =
                        format!("T{reader} read key {key} up to {value}, in the middle of T{writer}");
                    (sentence, vec![writer, reader])
                });
            }
        }
        if let Some((_, next)) = order.range(length + 1..).next() {
            self.depend(reader, next.writer, Dependency::ReadWrite(key));
        }
    }
}

/// Explains where `read` stops being a prefix of `reference`.
fn explain_difference(key: u32, read: Read<'_>, reference: Read<'_>) -> Explanation {
    let common = read.values.iter().zip(reference.values).take_while(|(a, b)| a == b).count();
    let expected = reference.values.get(common).map_or("nothing".to_owned(), u32::to_string);
    let sentence = format!(
        "at position {} of key {key}, T{} read {}, but T{} read {expected}",
        common + 1,
        read.reader,
        read.values[common],
        reference.reader
    );
    (sentence, vec![read.reader, reference.reader])
}
