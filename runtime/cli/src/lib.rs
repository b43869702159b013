//! The code that the command-line programs share. Each program parses its options into a configuration and runs a service on the
//! reactor. This crate merges options from the command line, the environment and configuration files, binds ports, prints the READY
//! line (which announces a successful start and the bound ports), writes the log and reports startup errors. It depends on no service.
//!
//! The crate is internal.

#![deny(unsafe_code)]

pub mod doctor;
pub mod network;
pub mod options;
pub mod process;
pub mod sandbox;
pub mod security;
pub mod text;
