//! Automatic certificates by ACME, with the HTTP-01 challenge.
//!
//! Ordering a certificate takes seconds to minutes, may fail for one host only, and may be interrupted by a crash or a hot upgrade. Each
//! host therefore has its own certificate, and its order is split into short steps. A single background thread, which is not one of the
//! cores, performs each step when it is due. A step locks the state directory, reads the host's progress from it, sends a few requests, and
//! stores the result. Any process can thus continue an order or a back-off that another process began.
//!
//! The cores only look up certificates and the responses to challenges.

mod advice;
mod authority;
mod host;
mod manager;
mod options;
mod plan;
mod schedule;
mod store;
mod transport;

pub(super) use manager::CertificateManager;
pub(super) use options::AcmeOptions;
pub(super) use plan::Plan;
