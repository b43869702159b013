//! An HTTP load balancer that starts and replaces its replicas.
//!
//! The balancer starts replicas as processes or containers, and spreads requests over them by consistent hashing. It checks
//! their health, and replaces a dead replica with a new one of the same name. Each core proxies its own clients,
//! using a copy of the replica table. In the `balancer` program, the cores share their request counts and queues. In other programs, each
//! core has a portion of each replica's limit on requests in flight. Core 0 owns the authoritative
//! table, called the registry, and sends every change to all cores, in order.
//!
//! Invariants:
//! - a request goes to a replica that has passed a health check, and never to one that is being removed;
//! - failed health checks keep new requests away from a replica but do not end those in flight;
//! - a replica gets its stop signal before SIGKILL, unless the operator uses `/kill`;
//! - at most `replica_max` requests are in flight to a replica, over all cores; the rest are queued in order. The program
//!   exempts open streams and a bounded number of stalled transfers from its default limit (`proxy::streams`, `proxy::stalls`);
//! - a request is retried only if none of its body was sent, or if all that was sent is buffered;
//! - a non-idempotent request is retried only if the connection attempt failed;
//! - memory per connection is bounded: reading from one side pauses while the other side cannot accept more;
//! - with [`Http2`], the buffers of all connections together stay within [`Settings::buffer_memory`];
//! - a response is either forwarded completely, or the client can detect that it was truncated.
//!
//! The steps of a request, such as `Ruling`, `RateLimiter` and `Output`, return decisions, and `Proxy` acts on them.
//!
//! | look for | in |
//! |---|---|
//! | algorithms, and the replicas as each core knows them | [`balancing`] |
//! | the choice of an application by host and path | `routing` |
//! | routes within an application, access rules | `routes`, `selection`, `proxy::steps` |
//! | static files, compression, buffered requests, FastCGI | `proxy::downloads`, `compression`, `proxy::uploads`, `proxy::fastcgi` |
//! | applications, their versions, deploys | `controller` |
//! | workers and release commands | `controller::jobs` |
//! | the path of a request | `proxy::requests`, `proxy::responses`, `proxy::delivery` |
//! | retries, timeouts, errors, buffered responses | `proxy`, `timer`, `proxy::buffering` |
//! | the guards of the file that answers a request | `selection::answer` |
//! | the redirect to HTTPS | `proxy::https` |
//! | start, replacement, removal and hot upgrade of replicas | [`replicas`] |
//! | health checks and ejection | [`health`] |
//! | HTTP/2 to clients and replicas, and its share of the buffer budget | `http2`, `http2::budget` |
//! | cookie affinity, redirects, header rules, rate limits, error pages | [`rules`] |
//! | the state of certificates | [`https`] |
//! | the list of problems | `problems` |
//! | the access log | [`access_log`] |
//! | containers | [`docker`] |
//! | `/rep`, `/add`, `/rm` | [`control`] |
//! | who may change the balancer, and the log of changes | `proxy::access`, `proxy::change_log` |
//! | the admin port, its page, configuration reload | `admin` |
//! | metrics | [`metrics`] |

#![forbid(unsafe_code)]

pub mod access_log;
mod admin;
pub mod balancing;
mod compression;
pub mod config;
mod connection_table;
pub mod control;
mod controller;
pub mod demo_replica;
pub mod docker;
mod explanation;
mod foreign_syntax;
pub mod health;
mod http2;
pub mod https;
pub mod message;
pub mod metrics;
#[doc(hidden)]
pub mod problems;
mod proxy;
pub mod replica_id;
pub mod replicas;
#[doc(hidden)]
pub mod routes;
mod routing;
pub mod rules;
mod selection;
pub mod service;
mod shortage;
mod timer;

pub use config::{Config, Settings};
#[doc(hidden)]
pub use explanation::explain;
#[doc(hidden)]
pub use foreign_syntax::foreign_syntax;
pub use http2::Http2;
pub use replica_id::{ReplicaIndex, ReplicaInstance};
pub use service::Balancer;
