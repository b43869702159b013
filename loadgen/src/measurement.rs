//! The data recorded during a run: times, errors, a per-second timeline, the server's own counters and the state of the
//! machine. Optionally, every read and write is recorded too, to detect lost writes and violations of linearizability.
//!
//! Delays caused by the generator or its machine are always reported, and are never attributed to the server.

mod command_times;
mod cpu_usage;
mod environment;
mod errors;
mod events;
mod history;
mod history_file;
mod latencies;
mod linearizability;
mod list_append;
mod lost_writes;
mod percentiles;
mod server_counters;
mod stalls;
mod statistics;
mod status_counts;
mod timeline;

pub(crate) use command_times::{CommandStatistics, CommandTimes};
pub(crate) use cpu_usage::BusyMeter;
pub(crate) use environment::Environment;
pub(crate) use errors::{ErrorCounts, ErrorKind};
pub(crate) use events::{Event, listen_for_events, parse_events, recovery, relative_to_start};
pub(crate) use history::{EntryKind, History, HistoryEntry, NO_VALUE};
pub(crate) use history_file::{read_history, write_history};
pub(crate) use latencies::RequestTimes;
pub(crate) use linearizability::violations;
pub(crate) use list_append::{
    Findings, Outage, Outcome, Recording, TRANSACTIONS_HEAD, Transaction, check_transactions, outages,
    read_transactions, write_transactions,
};
pub(crate) use lost_writes::WriteCounts;
pub(crate) use percentiles::{Percentiles, histogram};
pub(crate) use server_counters::{CounterComparison, CounterReading};
pub(crate) use stalls::{StallDetector, TICK};
pub(crate) use statistics::{Arrivals, Statistics};
pub(crate) use timeline::TIMELINE_SECONDS_MAX;
