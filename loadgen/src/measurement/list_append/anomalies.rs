//! Counts anomalies by kind, and keeps explanations of the first few.

use super::transaction::Transaction;
use serde::Serialize;
use std::collections::BTreeMap;
use std::fmt::Write as _;

/// One fault often causes thousands of anomalies, so only this many of each kind are explained.
const EXAMPLES_PER_KIND_MAX: u64 = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AnomalyKind {
    /// An acknowledged append is missing when its list is read after the run.
    LostAppend,
    /// A read returned a value whose append had failed.
    AbortedRead,
    /// A read returned some, but not all, of another transaction's appends to a key.
    IntermediateRead,
    /// A list contains a value twice.
    Duplicate,
    /// A reply does not fit its request, or contains a value that was never sent.
    Garbage,
    /// Two reads of a key disagree about the order of its values.
    IncompatibleOrder,
    /// An append returned a list length that differs from the position of the appended value in the list.
    WrongLength,
    /// The results within one transaction contradict each other.
    Internal,
    /// The required order of some transactions is circular. For example, T1 must come before T2, and T2 must come before T1.
    Cycle,
}

impl AnomalyKind {
    /// The name of each kind in reports, in the order of the enum.
    const NAMES: [&str; 9] = [
        "lost_append",
        "aborted_read",
        "intermediate_read",
        "duplicate",
        "garbage",
        "incompatible_order",
        "wrong_length",
        "internal",
        "cycle",
    ];
}

/// The text that explains an anomaly, and the indexes of the transactions involved. The text refers to a transaction by its index in the
/// history, such as `T0` or `T1`.
pub(super) type Explanation = (String, Vec<u32>);

#[derive(Debug, Serialize)]
pub(crate) struct Anomalies {
    /// The count of every kind, including those that did not occur.
    #[serde(rename = "anomalies")]
    pub(crate) counts: BTreeMap<&'static str, u64>,
    pub(crate) examples: Vec<String>,
}

impl Anomalies {
    pub(super) fn new() -> Self {
        Self { counts: AnomalyKind::NAMES.map(|name| (name, 0)).into(), examples: Vec::new() }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.examples.is_empty()
    }

    /// Counts an anomaly. `explain` is called only if the anomaly is kept as an example.
    pub(super) fn add(
        &mut self,
        kind: AnomalyKind,
        history: &[Transaction],
        explain: impl FnOnce() -> Explanation,
    ) {
        let name = AnomalyKind::NAMES[kind as usize];
        let count = self.counts.entry(name).or_default();
        *count += 1;
        if *count > EXAMPLES_PER_KIND_MAX {
            return;
        }
        let (sentence, mut involved) = explain();
        involved.dedup();
        let mut example = format!("{name}: {sentence}");
        for index in involved {
            let _ = write!(example, "\n  T{index}: {}", history[index as usize]);
        }
        self.examples.push(example);
    }
}
