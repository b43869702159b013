//! The programs: what is typed becomes what is meant, and then the reactor runs it.
//!
//! The only crate that knows systems and reactor together, and the only place where command line, environment and
//! configuration files are read. It decides nothing about a request. What all programs share (options, layering,
//! the READY line, logs, refusals) is here once; a program adds its own options and its plan.

pub mod auth;
#[cfg(feature = "balancer")]
pub mod balancer;
#[cfg(any(feature = "dht", feature = "scheduler"))]
mod connect;
#[cfg(feature = "dht")]
pub mod dht;
pub mod doctor;
#[cfg(feature = "faas")]
pub mod faas;
pub mod http;
pub mod logs;
pub mod options;
pub mod ports;
mod released;
#[cfg(feature = "scheduler")]
pub mod scheduler;
mod service_manager;
#[cfg(any(feature = "faas", feature = "scheduler"))]
pub mod temporary;
#[cfg(any(feature = "faas", feature = "scheduler"))]
mod user_namespaces;
pub mod values;
