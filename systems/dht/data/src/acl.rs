//! Access control lists, as in Redis: users, their passwords, and the rules that grant them commands, keys and channels.
//!
//! This layer parses and describes rules, but does not know the command table. [`permissions`](crate::commands::permissions) decides
//! whether the rules allow a request. A user is immutable once it is shared, so sessions and transactions can hold it on any core.

pub mod denial;
pub mod file;
pub mod log;
pub(crate) mod selector;
pub mod table;
pub mod user;
