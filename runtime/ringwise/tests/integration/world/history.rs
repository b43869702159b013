//! Tests the check of linearizability against an exhaustive search.

use super::failure;
use ringwise::Seed;
use ringwise::world::History;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Operation {
    Read,
    Write(u64),
    Increase,
}

/// An operation with the positions of its start and its reply, and its result.
type Entry = (Operation, usize, Option<(usize, u64)>);

fn apply(value: &mut u64, operation: &Operation) -> u64 {
    *value = match operation {
        Operation::Read => *value,
        Operation::Write(new) => *new,
        Operation::Increase => *value + 1,
    };
    *value
}

fn has_order(left: &[Entry], value: u64) -> bool {
    left.iter().all(|(.., reply)| reply.is_none())
        || left.iter().enumerate().any(|(index, (operation, began, reply))| {
            let mut value = value;
            let result = apply(&mut value, operation);
            left.iter().all(|(.., other)| other.is_none_or(|(returned, _)| returned > *began))
                && reply.is_none_or(|(_, expected)| expected == result)
                && has_order(&[&left[..index], &left[index + 1..]].concat(), value)
        })
}

#[test]
fn the_check_agrees_with_an_exhaustive_search() {
    let mut rng = Seed::new(0).stream("histories");
    let mut linearizable = 0;
    for _ in 0..2000 {
        let (history, mut entries, mut calls) = (History::new(), Vec::<Entry>::new(), Vec::new());
        for position in 0..9 {
            if calls.is_empty() || rng.below(5) < 3 {
                let operation = [Operation::Read, Operation::Write(rng.below(3)), Operation::Increase]
                    [rng.below(3) as usize];
                calls.push((entries.len(), history.begin(operation)));
                entries.push((operation, position, None));
            } else {
                let (index, call) = calls.swap_remove(rng.below(calls.len() as u64) as usize);
                let result =
                    if let Operation::Write(value) = entries[index].0 { value } else { rng.below(3) };
                call.acknowledge(result);
                entries[index].2 = Some((position, result));
            }
        }
        let check = || history.assert_linearizable(0, apply);
        if has_order(&entries, 0) {
            linearizable += 1;
            check();
        } else {
            assert!(failure(check).starts_with("the history is not linearizable"), "{entries:?}");
        }
    }
    assert!((200..1800).contains(&linearizable), "both outcomes must be common: {linearizable}");
}

#[test]
fn many_unknown_outcomes_do_not_multiply_the_orders() {
    let history = History::new();
    for value in 1..=40 {
        drop(history.begin((0, Operation::Write(value))));
        drop(history.begin((1, Operation::Increase)));
        history.begin((0, Operation::Read)).acknowledge(value / 2);
        history.begin((1, Operation::Read)).acknowledge(value / 2);
    }
    let check = || {
        history.assert_linearizable_by_key(
            |(key, _)| *key,
            0,
            |value, (_, operation)| apply(value, operation),
        )
    };
    check();
    history.begin((0, Operation::Write(500))).refuse();
    history.begin((0, Operation::Read)).acknowledge(500);
    assert!(failure(check).contains("(0, Read), which returned 500"));
    assert_eq!(history.acknowledged(), 81);
}
