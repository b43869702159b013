//! The isolation of jobs and functions.

pub mod private_keys;
pub mod user_namespaces;
