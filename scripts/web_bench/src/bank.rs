//! The HTTP API of the three banks.
//!
//! `POST /transfers` takes a [`Transfer`]. In one transaction, it changes both balances and appends the transfer to the history. It
//! responds with the number of the history entry once the transaction is durable, with status 404 if an account does not exist, and with
//! status 409 if the funds are insufficient. `GET /audit` returns an [`Audit`].

use serde::{Deserialize, Serialize};

/// The accounts are numbered from 0.
pub const ACCOUNTS: i64 = 1000;
/// The balance is so high that no transfer of the benchmark is refused.
pub const OPENING_BALANCE: i64 = 1_000_000_000;

#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct Transfer {
    pub from: i64,
    pub to: i64,
    pub amount: u32,
}

#[derive(Serialize)]
pub struct Audit {
    /// The sum of all balances.
    pub total: i64,
    /// The number of entries in the history.
    pub transfers: i64,
}
