//! Stores histories of list-append transactions, and checks them for strict serializability.
//!
//! The method is that of Kingsbury and Alvaro, *Elle: Inferring Isolation Anomalies from Experimental Observations* (2020). Every appended
//! value is unique, so a read of a list reveals the order of all earlier appends to that key. These orders imply dependencies between
//! transactions. Together with the real-time order, the dependencies form a graph, which has a cycle if no serial order of the transactions
//! could have produced the history.
//!
//! The check takes O(n log n) time and O(n) memory for a history of size n.

mod anomalies;
mod checker;
mod cycles;
mod file;
mod graph;
mod outages;
#[cfg(test)]
mod tests;
mod transaction;

pub(crate) use checker::{Findings, check_transactions};
pub(crate) use file::{TRANSACTIONS_HEAD, read_transactions, write_transactions};
pub(crate) use outages::{Outage, outages};
pub(crate) use transaction::{Outcome, Recording, Transaction};
