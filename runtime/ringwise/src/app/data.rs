//! The tables as handlers see them: typed entries, transactions, watches, migrations and backups.

mod access;
mod backup;
mod json;
mod keys;
mod leader;
mod migration;
mod migrator;
mod preparation;
mod schema;
mod staging;
mod table;
mod transaction;
mod watch;

pub(super) use access::probe;
#[cfg(feature = "raft")]
pub(crate) use backup::backup_of_survivor;
pub use keys::Keys;
pub(super) use leader::while_leader;
pub(super) use migration::Migration;
pub(super) use preparation::Preparation;
pub use table::Table;
pub use transaction::Transaction;
pub use watch::Watch;
