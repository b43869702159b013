//! An HTTP/1.1 load balancer that starts and replaces its replicas.
//!
//! It starts replicas as processes or containers, checks their health, replaces dead ones under their own names, and spreads
//! requests over them by consistent hashing. Every core proxies its own clients by itself: it has a copy of the table of replicas
//! and its part of the requests that may be in flight to each, so no request asks another core. Core 0 keeps the registry and
//! sends every core each change, in order.
//!
//! What holds always:
//! - a request goes to a replica that has passed a health check, and never to one that is being removed;
//! - a failed health check only stops new requests, and a replica gets its stop signal before SIGKILL;
//! - at most `replica_max` requests are in flight to a replica, over all cores; the rest wait in their order;
//! - a request is retried only if that cannot do harm (by its method, and with all of its body);
//! - memory is bounded by connections: a side is paused when the other cannot take its bytes;
//! - a response that was begun is passed on whole, or the client sees that it was not.
//!
//! | look for | in |
//! |---|---|
//! | algorithms, and the replicas as each core knows them | [`balancing`] |
//! | requests, responses, retries, timeouts, errors | `proxy` |
//! | start, replacement, removal and hot upgrade of replicas | [`replicas`] |
//! | health checks and ejection | [`health`] |
//! | the access log | [`access_log`] |
//! | containers | [`docker`] |
//! | `/rep`, `/add`, `/rm` | [`control`] |
//! | the admin port, its page, configuration reload | `admin` |
//! | metrics | [`metrics`] |

#![forbid(unsafe_code)]

pub mod access_log;
mod admin;
pub mod balancing;
pub mod config;
pub mod control;
mod controller;
pub mod demo_replica;
pub mod docker;
pub mod health;
pub mod message;
pub mod metrics;
mod proxy;
pub mod replica_id;
pub mod replicas;
pub mod service;
mod whole_response;

pub use config::{Config, Settings};
pub use replica_id::{ReplicaIndex, ReplicaInstance};
pub use service::Balancer;
