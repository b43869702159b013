//! Checks that a history of transactions is strictly serializable. Each transaction appends a unique number to lists, or reads whole lists,
//! or both.
//!
//! The final lists show the order of all appends, and the length that a read returned shows which appends came before that read. Unlike
//! [`crate::history`], this check therefore needs no search. It can handle long histories in which many transactions have unknown outcomes.

use std::collections::BTreeMap;
use std::time::Duration;

/// The part of a transaction that concerns one list.
#[derive(Debug)]
pub(super) enum Step {
    /// Appends the index of the transaction. The reply has the new length of the list.
    Append {
        length: Option<usize>,
    },
    Read {
        found: Option<Vec<usize>>,
    },
}

#[derive(Debug)]
pub(super) struct Transaction {
    /// The transaction is ordered after all transactions that have ended by this time.
    pub(super) began: Duration,
    /// The time of the reply. If no reply has arrived, the transaction may take effect at any later time, or never.
    pub(super) ended: Option<Duration>,
    /// The steps, by list. Steps that were refused are removed.
    pub(super) steps: BTreeMap<usize, Step>,
}

/// A transaction that has taken effect.
struct Placed<'a> {
    index: usize,
    transaction: &'a Transaction,
    /// Each pair in `reads` and `appends` is the index of a list and the length of that list before the transaction.
    reads: Vec<(usize, usize)>,
    appends: Vec<(usize, usize)>,
}

/// Checks that some serial order respects real time, explains all replies, and produces the final `lists`. Panics otherwise.
pub(super) fn check(history: &[Transaction], lists: &[Vec<usize>]) {
    let mut positions = BTreeMap::new();
    for (list, indexes) in lists.iter().enumerate() {
        for (position, index) in indexes.iter().enumerate() {
            let is_appended = matches!(history[*index].steps.get(&list), Some(Step::Append { .. }));
            assert!(is_appended, "list {list} has the refused write {index}: {:?}", history[*index]);
            assert!(positions.insert((list, *index), position).is_none(), "list {list} has {index} twice");
        }
    }
    let placed = history
        .iter()
        .enumerate()
        .filter_map(|(index, transaction)| place(index, transaction, lists, &positions));
    check_order(placed.collect(), lists.len());
}

fn place<'a>(
    index: usize,
    transaction: &'a Transaction,
    lists: &[Vec<usize>],
    positions: &BTreeMap<(usize, usize), usize>,
) -> Option<Placed<'a>> {
    if transaction.ended.is_none()
        && transaction.steps.keys().all(|list| !positions.contains_key(&(*list, index)))
    {
        return None;
    }
    let mut placed = Placed { index, transaction, reads: Vec::new(), appends: Vec::new() };
    for (list, step) in &transaction.steps {
        match step {
            Step::Append { length } => {
                let Some(&position) = positions.get(&(*list, index)) else {
                    panic!("list {list} has lost the write {index}: {transaction:?}")
                };
                assert!(
                    length.is_none_or(|length| length == position + 1),
                    "{index} is at {position} in list {list}: {transaction:?}"
                );
                placed.appends.push((*list, position));
            }
            Step::Read { found: Some(found) } => {
                assert!(
                    lists[*list].starts_with(found),
                    "the read of transaction {index} is not a prefix of list {list} ({:?}): {transaction:?}",
                    lists[*list]
                );
                placed.reads.push((*list, found.len()));
            }
            Step::Read { found: None } => {}
        }
    }
    Some(placed)
}

/// Checks that a serial order exists, by repeatedly removing a transaction that can come before all remaining transactions.
fn check_order(mut remaining: Vec<Placed<'_>>, lists: usize) {
    let mut lengths = vec![0; lists];
    let mut readers = BTreeMap::<(usize, usize), usize>::new();
    remaining
        .iter()
        .flat_map(|placed| &placed.reads)
        .for_each(|read| *readers.entry(*read).or_default() += 1);
    while !remaining.is_empty() {
        let first_end =
            remaining.iter().filter_map(|placed| placed.transaction.ended).min().unwrap_or(Duration::MAX);
        let has_begun = |placed: &&Placed<'_>| placed.transaction.began < first_end;
        let is_next = |placed: &Placed<'_>| {
            has_begun(&placed)
                && placed.reads.iter().chain(&placed.appends).all(|(list, length)| lengths[*list] == *length)
                && placed.appends.iter().all(|append| readers.get(append).is_none_or(|count| *count == 0))
        };
        let Some(next) = remaining.iter().position(is_next) else {
            let describe = |placed: &Placed<'_>| {
                let Placed { index, transaction: Transaction { began, ended, .. }, reads, appends } = placed;
                format!("{index} from {began:?} to {ended:?} reads {reads:?} and appends at {appends:?}")
            };
            let is_relevant = |placed: &&Placed<'_>| {
                has_begun(placed) || placed.reads.iter().any(|(list, length)| lengths[*list] == *length)
            };
            let candidates: Vec<String> = remaining.iter().filter(is_relevant).map(describe).collect();
            panic!("no serial order continues from the lengths {lengths:?}:\n{}", candidates.join("\n"));
        };
        let placed = remaining.remove(next);
        placed.reads.iter().for_each(|read| *readers.entry(*read).or_default() -= 1);
        placed.appends.iter().for_each(|(list, _)| lengths[*list] += 1);
    }
}
