//! The record of a transaction, and its description in reports.

use crate::plan::Step;
use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

/// When a long list is displayed, only this many values from its end are shown.
const VALUES_SHOWN_MAX: usize = 8;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// The server acknowledged the transaction, and its steps have results.
    Ok,
    /// The transaction is an acknowledged read of one key, sent after the load had ended. Only other final reads can be concurrent with it.
    FinalRead,
    /// The server replied that it had not executed the transaction.
    Failed,
    /// The transaction may take effect at any time after its call, or never.
    Unknown,
    /// The reply does not fit the request, for the given reason. The effect is unknown.
    Garbled(Box<str>),
}

impl Outcome {
    pub(super) fn name(&self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::FinalRead => "final",
            Self::Failed => "failed",
            Self::Unknown => "unknown",
            Self::Garbled(_) => "garbled",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Transaction {
    pub(crate) connection: u32,
    /// The time just before the request was sent, in nanoseconds since the start of the run.
    pub(crate) called: u64,
    /// The time just after the reply was read or the client gave up, in nanoseconds since the start of the run.
    pub(crate) returned: u64,
    pub(crate) outcome: Outcome,
    pub(crate) steps: Box<[Step]>,
}

impl Transaction {
    pub(crate) fn is_acknowledged(&self) -> bool {
        matches!(self.outcome, Outcome::Ok | Outcome::FinalRead)
    }
}

impl fmt::Display for Transaction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [called, returned] = [self.called, self.returned].map(|nanos| nanos as f64 / 1e9);
        write!(
            f,
            "{called:.6} s to {returned:.6} s, connection {}, {}",
            self.connection,
            self.outcome.name()
        )?;
        for (index, step) in self.steps.iter().enumerate() {
            f.write_str(if index == 0 { ": " } else { "; " })?;
            match (step, self.is_acknowledged()) {
                (Step::Append { key, value, length }, true) => {
                    write!(f, "append {value} to key {key} (length {length})")?;
                }
                (Step::Append { key, value, .. }, false) => write!(f, "append {value} to key {key}")?,
                (Step::Read { key, values }, true) => match values.len().saturating_sub(VALUES_SHOWN_MAX) {
                    0 => write!(f, "read key {key} = {values:?}")?,
                    hidden => write!(f, "read key {key} = {hidden} values and {:?}", &values[hidden..])?,
                },
                (Step::Read { key, .. }, false) => write!(f, "read key {key}")?,
            }
        }
        Ok(())
    }
}

/// Everything that a run of `loadgen append` recorded.
#[derive(Debug)]
pub(crate) struct Recording {
    /// The start of the run, as the time since the Unix epoch.
    pub(crate) started: Duration,
    /// The duration of the load. The final reads are not included.
    pub(crate) duration: Duration,
    /// The transactions in the order of their calls.
    pub(crate) transactions: Vec<Transaction>,
    /// The number of failed attempts for each error code or connection failure.
    pub(crate) errors: BTreeMap<String, u64>,
}
