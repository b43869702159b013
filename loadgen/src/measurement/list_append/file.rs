//! The text format of a list-append history, with one line per transaction.
//!
//! For example, the line `3 1200 1900 ok a5:7=3 r5=1,2,7` describes a transaction on connection 3 that was called at 1200 ns, returned at
//! 1900 ns and was acknowledged. It appended the value 7 to key 5, which made the list 3 elements long. It then read key 5 and got the
//! values 1, 2 and 7.
//!
//! Only acknowledged transactions have the results after `=`. If the outcome is `garbled`, the line ends with ` # ` and the reason.

use super::transaction::{Outcome, Recording, Transaction};
use crate::plan::Step;
use std::collections::BTreeSet;
use std::io::{self, Write};

/// The text with which the file starts. It distinguishes the file from a history written by `loadgen run`.
pub(crate) const TRANSACTIONS_HEAD: &str = "# Each line is a list-append transaction";
const COLUMNS: &str = "connection call_ns return_ns outcome aKEY:VALUE=LENGTH rKEY=VALUE,VALUE";

pub(crate) fn write_transactions(recording: &Recording, into: impl Write) -> io::Result<()> {
    let mut into = io::BufWriter::new(into);
    let started = recording.started.as_secs_f64();
    writeln!(
        into,
        "{TRANSACTIONS_HEAD}, starting with T0. Times count from Unix time {started:.6}.\n# {COLUMNS}"
    )?;
    for transaction @ Transaction { connection, called, returned, outcome, steps } in &recording.transactions
    {
        write!(into, "{connection} {called} {returned} {}", outcome.name())?;
        for step in steps {
            match (step, transaction.is_acknowledged()) {
                (Step::Append { key, value, length }, true) => write!(into, " a{key}:{value}={length}")?,
                (Step::Append { key, value, .. }, false) => write!(into, " a{key}:{value}")?,
                (Step::Read { key, values }, true) => {
                    write!(into, " r{key}=")?;
                    for (index, value) in values.iter().enumerate() {
                        write!(into, "{}{value}", if index == 0 { "" } else { "," })?;
                    }
                }
                (Step::Read { key, .. }, false) => write!(into, " r{key}")?,
            }
        }
        if let Outcome::Garbled(why) = outcome {
            write!(into, " # {why}")?;
        }
        writeln!(into)?;
    }
    into.flush()
}

/// Reads a file written by [`write_transactions`]. An error message includes the number of the first invalid line.
pub(crate) fn read_transactions(text: &str) -> Result<Vec<Transaction>, String> {
    let mut history = Vec::new();
    let mut appended = BTreeSet::new();
    for (number, line) in (1u64..).zip(text.lines()) {
        if line.starts_with('#') || line.trim().is_empty() {
            continue;
        }
        let wrong = || format!("line {number}: {line:?} is not a valid transaction: expected {COLUMNS}");
        let transaction = parse_transaction(line).ok_or_else(wrong)?;
        for step in &transaction.steps {
            if let Step::Append { key, value, .. } = *step
                && !appended.insert((key, value))
            {
                return Err(format!("line {number}: {value} is appended to key {key} for the second time"));
            }
        }
        history.push(transaction);
    }
    Ok(history)
}

fn parse_transaction(line: &str) -> Option<Transaction> {
    let (line, why) = line.split_once(" # ").unwrap_or((line, ""));
    let mut fields = line.split_whitespace();
    let connection = fields.next()?.parse().ok()?;
    let called = fields.next()?.parse().ok()?;
    let returned = fields.next()?.parse().ok().filter(|returned| *returned >= called)?;
    let name = fields.next()?;
    let outcomes =
        [Outcome::Ok, Outcome::FinalRead, Outcome::Failed, Outcome::Unknown, Outcome::Garbled(why.into())];
    let outcome = outcomes.into_iter().find(|outcome| outcome.name() == name)?;
    let mut transaction = Transaction { connection, called, returned, outcome, steps: Box::default() };
    transaction.steps =
        fields.map(|field| parse_step(field, transaction.is_acknowledged())).collect::<Option<_>>()?;
    let is_valid = match transaction.outcome {
        Outcome::FinalRead => matches!(*transaction.steps, [Step::Read { .. }]),
        Outcome::Ok | Outcome::Failed | Outcome::Unknown | Outcome::Garbled(_) => {
            !transaction.steps.is_empty()
        }
    };
    is_valid.then_some(transaction)
}

fn parse_step(field: &str, has_result: bool) -> Option<Step> {
    let (request, result) = if has_result { field.split_once('=')? } else { (field, "") };
    if let Some(key) = request.strip_prefix('r') {
        let values = result.split_terminator(',').map(|value| value.parse().ok()).collect::<Option<_>>()?;
        return Some(Step::Read { key: key.parse().ok()?, values });
    }
    let (key, value) = request.strip_prefix('a')?.split_once(':')?;
    let length = if has_result { result.parse().ok()? } else { 0 };
    Some(Step::Append { key: key.parse().ok()?, value: value.parse().ok()?, length })
}
