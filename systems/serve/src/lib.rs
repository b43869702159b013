//! The command-line programs. Each one parses its options into a configuration and runs a service on the reactor.
//!
//! This is the only crate that depends on both the systems and the reactor, and the only one that reads the command line, the
//! environment and configuration files. It contains no request handling. All programs share the code that merges options from
//! these sources, prints the READY line (which announces a successful start and the bound ports), writes the log and reports startup
//! errors. Each program adds its own options and runtime configuration.

pub mod auth;
#[cfg(feature = "balancer")]
pub mod balancer;
#[cfg(any(feature = "balancer", feature = "dht", feature = "scheduler"))]
mod connect;
#[cfg(feature = "dht")]
pub mod dht;
pub mod doctor;
#[cfg(feature = "faas")]
pub mod faas;
mod free_ports;
#[cfg(any(feature = "dht", feature = "scheduler"))]
mod key_file;
#[cfg(any(feature = "dht", feature = "scheduler"))]
mod link_options;
pub mod login_options;
pub mod logs;
pub mod options;
pub mod ports;
#[cfg(any(feature = "faas", feature = "scheduler"))]
mod private_keys;
mod released;
#[cfg(feature = "scheduler")]
pub mod scheduler;
mod service_manager;
#[cfg(any(feature = "faas", feature = "scheduler", feature = "waves"))]
pub mod temporary;
pub mod tls_options;
#[cfg(any(feature = "faas", feature = "scheduler"))]
mod user_namespaces;
pub mod values;
#[cfg(feature = "waves")]
#[doc(hidden)]
pub mod waves_security;

#[doc(hidden)]
pub use released::http;
