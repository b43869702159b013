//! Tests the checker with a small history for each kind of anomaly, and with random histories of a correct store and of a faulty store.

use super::*;
use crate::plan::{Step, TransactionGenerator};
use machine::Seed;
use std::collections::BTreeMap;
use std::time::Duration;

/// Parses transactions that are separated by semicolons. Each is written like a line of a history file, but without the connection number.
fn parse(history: &str) -> Vec<Transaction> {
    read_transactions(&history.split(';').map(|line| format!("0 {line}\n")).collect::<String>()).unwrap()
}

fn kinds(findings: &Findings) -> Vec<&'static str> {
    findings.anomalies.counts.iter().filter(|(_, count)| **count > 0).map(|(name, _)| *name).collect()
}

#[track_caller]
fn check(history: &str, expected: &[&str]) -> Findings {
    let findings = check_transactions(&parse(history));
    assert_eq!(kinds(&findings), expected, "{:#?}", findings.anomalies.examples);
    findings
}

#[track_caller]
fn check_cycle(history: &str, expected: &[&str]) {
    let findings = check(history, &["cycle"]);
    let sentence = findings.anomalies.examples[0].lines().next().unwrap();
    let mut steps: Vec<_> = sentence.split(['(', ')']).skip(1).step_by(2).collect();
    steps.sort_unstable();
    assert_eq!(steps, expected, "{sentence}");
}

fn recording(transactions: Vec<Transaction>) -> Recording {
    let (started, duration) = (Duration::from_secs(1000), Duration::from_secs(10));
    Recording { started, duration, transactions, errors: BTreeMap::new() }
}

#[test]
fn unknown_transaction_may_take_effect_late_or_never() {
    check("1 2 unknown a0:1; 3 4 ok r0=; 5 6 final r0=1", &[]);
    check("1 2 unknown a0:1; 3 4 ok a0:2=1; 5 6 final r0=2", &[]);
    check("1 2 unknown a0:1 a1:1; 3 4 final r0=; 5 6 final r1=1", &[]);
}

#[test]
fn lost_appends_are_counted() {
    let findings =
        check("1 2 ok a0:1=1; 3 4 ok a0:2=2 a1:1=1; 5 6 ok a0:3=2; 7 8 final r0=1,3", &["lost_append"]);
    assert_eq!((findings.writes.acknowledged, findings.writes.lost, findings.writes.unread_keys), (4, 1, 1));
    assert!(
        findings.anomalies.examples[0]
            .starts_with("lost_append: T1 appended 2 to key 0, but the final read T3")
    );
}

#[test]
fn anomalies_of_one_key_are_detected() {
    check("1 2 failed a0:1; 3 4 ok r0=1", &["aborted_read"]);
    check("1 2 failed a0:1; 3 4 ok r0=1; 5 6 final r0=", &["aborted_read", "incompatible_order"]);
    check("1 4 ok a0:1=1 a0:2=2; 2 3 ok r0=1", &["intermediate_read"]);
    check("1 2 ok a0:1=1; 3 4 ok r0=1,1", &["duplicate"]);
    check("1 2 ok r0=9", &["garbage"]);
    check("1 2 garbled r0 # a value of another key", &["garbage"]);
    check("1 2 unknown a0:1; 1 2 unknown a0:2; 3 4 ok r0=1,2; 3 4 ok r0=2,1", &["incompatible_order"]);
    check("1 2 ok a0:1=2; 3 4 ok r0=1", &["wrong_length"]);
    check("1 2 ok a0:1=1; 3 4 ok a0:2=1", &["wrong_length"]);
    check("1 2 ok a0:1=1 r0=", &["internal"]);
    check("1 2 ok r0=1 a0:1=1", &["internal"]);
}

#[test]
fn cycles_are_detected_and_explained() {
    check_cycle("1 2 ok a0:1=1 a1:1=2; 1 2 ok a0:2=2 a1:2=1", &["ww", "ww"]);
    check_cycle("1 2 ok a0:1=1 r1=1; 1 2 ok a1:1=1 r0=1", &["wr", "wr"]);
    // Read skew, write skew and a long fork.
    check_cycle("1 2 ok a0:1=1 a1:1=1; 1 2 ok r0=1 r1=", &["rw", "wr"]);
    check_cycle("1 2 ok r0= a1:1=1; 1 2 ok r1= a0:1=1", &["rw", "rw"]);
    check_cycle("1 2 ok a0:1=1; 1 2 ok a1:1=1; 1 2 ok r0=1 r1=; 1 2 ok r0= r1=1", &["rw", "rw", "wr", "wr"]);
    // A stale read, a read from the future, and appends in the wrong order.
    check_cycle("1 2 ok a0:1=1; 3 4 ok r1=; 5 6 ok r1=; 7 8 ok r0=", &["real time", "rw"]);
    check_cycle("1 2 ok r0=1; 3 4 unknown a0:1", &["real time", "wr"]);
    check_cycle("1 2 ok a0:1=2; 3 4 ok a0:2=1", &["real time", "ww"]);
    // A transaction with an unknown outcome took effect only in part.
    check_cycle("1 2 unknown a0:1 a1:1; 3 4 ok r0=1; 5 6 final r1=", &["real time", "rw", "wr"]);
}

#[test]
fn equal_times_imply_no_order() {
    check("1 2 ok a0:1=1; 2 3 ok r0=", &[]);
}

/// Executes random transactions one after another, and gives them overlapping times and random outcomes.
fn serial_history(seed: u64, count: u64) -> Vec<Transaction> {
    let mut generator = TransactionGenerator::new(seed, 4, 12, 4);
    let mut rng = Seed::new(seed).stream("store");
    let mut lists = BTreeMap::<u32, Vec<u32>>::new();
    let mut history = Vec::new();
    for now in (10..count + 10).map(|tick| tick * 10) {
        let mut steps = generator.next();
        let (called, mut returned) = (now - rng.below(50), now + rng.below(50));
        let outcome =
            [Outcome::Failed, Outcome::Unknown].get(rng.below(10) as usize).cloned().unwrap_or(Outcome::Ok);
        if outcome == Outcome::Ok || (outcome == Outcome::Unknown && rng.chance_per_mille(500)) {
            let mut executed = steps.clone();
            for step in &mut executed {
                let list = lists.entry(step.key()).or_default();
                match step {
                    Step::Append { value, length, .. } => {
                        list.push(*value);
                        *length = list.len() as u32;
                    }
                    Step::Read { values, .. } => *values = list[..].into(),
                }
            }
            if outcome == Outcome::Ok { steps = executed } else { returned = called }
        }
        history.push(Transaction { connection: 0, called, returned, outcome, steps });
    }
    let end = (count + 20) * 10;
    // Some keys get no final read.
    for (key, list) in lists.into_iter().filter(|(key, _)| key % 5 != 0) {
        let steps = [Step::Read { key, values: list.into() }].into();
        history.push(Transaction {
            connection: 0,
            called: end,
            returned: end,
            outcome: Outcome::FinalRead,
            steps,
        });
    }
    history
}

#[test]
fn serial_histories_pass() {
    for (seed, count) in (0..50).map(|seed| (seed, 300)).chain([(50, 50_000)]) {
        let findings = check_transactions(&serial_history(seed, count));
        assert!(findings.anomalies.is_empty(), "seed {seed}: {:#?}", findings.anomalies.examples);
        assert!(findings.writes.acknowledged > count / 2);
    }
}

#[test]
fn one_stale_read_in_a_long_history_has_a_short_explanation() {
    for seed in 0..20 {
        let mut history = serial_history(seed, 500);
        let is_write = |transaction: &&Transaction| {
            transaction.outcome == Outcome::Ok && transaction.steps[0].is_append()
        };
        let steps = [Step::read(history.iter().find(is_write).unwrap().steps[0].key())].into();
        history.push(Transaction {
            connection: 0,
            called: 4000,
            returned: 4001,
            outcome: Outcome::Ok,
            steps,
        });
        let findings = check_transactions(&history);
        assert_eq!((kinds(&findings), findings.anomalies.counts["cycle"]), (vec!["cycle"], 1), "seed {seed}");
        assert!(findings.anomalies.examples[0].lines().count() <= 4, "{}", findings.anomalies.examples[0]);
    }
}

#[test]
fn history_is_read_back_as_it_was_written() {
    let mut history = serial_history(1, 100);
    history.extend(parse("1 2 garbled r0 # the reply is not valid RESP"));
    let (recording, mut text) = (recording(history), Vec::new());
    write_transactions(&recording, &mut text).unwrap();
    assert_eq!(read_transactions(str::from_utf8(&text).unwrap()).unwrap(), recording.transactions);
}

#[test]
fn invalid_lines_are_refused() {
    for line in
        ["2 1 ok r0=", "1 2 ok r0", "1 2 failed r0=", "1 2 ok", "1 2 final a0:1=1", "1 2 failed a0:1 a0:1"]
    {
        assert!(
            read_transactions(&format!("0 {line}")).is_err_and(|why| why.starts_with("line 1: ")),
            "{line}"
        );
    }
}

#[test]
fn only_acknowledged_writes_end_an_outage() {
    let mut history = parse(
        "0 1 ok a0:1=1; 0 2 ok a0:2=2; 0 3 ok r0=1,2; 0 4 unknown a0:3; 0 6 ok a0:4=3; 0 7 ok a0:5=4; 0 12 ok a0:6=5",
    );
    history.iter_mut().for_each(|transaction| transaction.returned *= 1_000_000_000);
    let expected = [
        Outage { start_unix: 1002.0, seconds: 4.0, recovered: true },
        Outage { start_unix: 1007.0, seconds: 3.0, recovered: false },
    ];
    assert_eq!(outages(&recording(history), Duration::from_secs(1)), expected);
}
