//! An HTTP load balancer that starts and replaces its replicas.
//!
//! The balancer starts replicas as processes or containers, and spreads requests over them by consistent hashing. It checks
//! their health, and replaces a dead replica with a new one of the same name. Each core proxies its own clients,
//! using a copy of the replica table. The cores share their request counts and queues. Core 0 owns the authoritative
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
//! - the buffers of all connections together stay within `--buffer-memory`;
//! - a response is either forwarded completely, or the client can detect that it was truncated.
//!
//! The steps of a request, such as `Ruling`, `RateLimiter` and `Output`, return decisions, and `Proxy` acts on them.
//!
//! | look for | in |
//! |---|---|
//! | algorithms, and the replicas as each core knows them | `balancing` |
//! | the choice of an application by host and path | `routing` |
//! | routes within an application, access rules | `routes`, `selection`, `proxy::steps` |
//! | static files, compression, buffered requests, FastCGI | `proxy::downloads`, `compression`, `proxy::uploads`, `proxy::fastcgi` |
//! | applications, their versions, deploys | `controller` |
//! | workers and release commands | `controller::jobs` |
//! | the path of a request | `proxy::requests`, `proxy::responses`, `proxy::delivery` |
//! | retries, timeouts, errors, buffered responses | `proxy`, `timer`, `proxy::buffering` |
//! | the guards of the file that answers a request | `selection::answer` |
//! | the visitor's address, and the forwarding headers | `proxy::visitor`, `proxy::forwarded` |
//! | the redirect to HTTPS | `proxy::https` |
//! | start, replacement, removal and hot upgrade of replicas | `replicas` |
//! | health checks and ejection | `health` |
//! | HTTP/2 to clients and replicas, and its share of the buffer budget | `http2`, `http2::budget` |
//! | cookie affinity, redirects, header rules, rate limits, error pages | `rules` |
//! | the state of certificates | `https` |
//! | the list of problems | `problems` |
//! | the access log | `access_log` |
//! | containers | `docker` |
//! | `/rep`, `/add`, `/rm` | `control` |
//! | who may change the balancer, and the log of changes | `proxy::access`, `proxy::change_log` |
//! | the admin port, its page, configuration reload | `admin` |
//! | metrics | `metrics` |

#![forbid(unsafe_code)]

mod access_log;
mod admin;
mod balancing;
mod compression;
mod config;
mod connection_table;
mod control;
mod controller;
mod demo_replica;
mod docker;
mod explanation;
mod foreign_syntax;
mod health;
mod http2;
mod https;
mod message;
mod metrics;
mod problems;
mod proxy;
mod replica_id;
mod replicas;
mod routes;
mod routing;
mod rules;
mod selection;
mod service;
mod shortage;
mod timer;
mod unfinished_bodies;

pub use access_log::{AccessLogConfig, AccessLogFormat, LogField, LogSink, Sample};
pub use balancing::hash_ring::{HashPair, HashRing, RING_REPLICAS_MAX};
pub use balancing::{Algorithm, ChoiceReason, FULL_WEIGHT, Key, KeyOwners, Load, choose, mean_bound};
pub use config::{
    AdminConfig, Application, BalancingConfig, ClientIpFrom, Config, Docker, Driver, FastCgi, Files,
    FixedResponse, ForwardedHeaders, Handling, HealthCheck, HealthConfig, History, Host, InnerRoute,
    Inspector, KeyFrom, Lifecycle, Output, OutputLine, OutputQuery, REMOVES_ALL_SITES, ReplicaConfig,
    RequestBuffering, Rewrite, Run, Timeouts, TrafficConfig, parse_address,
};
pub use control::replica_names::is_hostname;
pub use control::{
    ControlError, REPLICAS_MAX, ReplicaSelection, error_body, is_json_type, list_body, names_to_add,
    names_to_remove, parse_selection,
};
pub use demo_replica::{DemoConfig, DemoReplica};
pub use docker::{ContainerEvent, Engine, StopMode};
pub use explanation::explain;
pub use foreign_syntax::foreign_syntax;
pub use health::{ProbeResult, Probes};
pub use http2::Http2;
pub use https::{CertificateOrigin, CertificateSource, CertificateStatus, Https};
pub use message::{ArchivedMessage, Context, Message};
pub use metrics::{HEALTHY_REPLICAS_GAUGE, REPLICAS_GAUGE};
pub use problems::{Kind, Problem, printable};
pub use replica_id::{ReplicaIndex, ReplicaInstance};
pub use routes::passwords::validate_password_file;
pub use routes::{
    Access, AccessRule, EarlierRoutes, ForwardAuth, HeaderCondition, Matcher, PathCondition, Pattern,
    Template,
};
pub use routing::Route;
pub use rules::{
    AffinityCookie, ErrorPage, HeaderRule, Maintenance, RateLimit, Redirect, RedirectList, Rules, SameSite,
    SharedRules,
};
pub use service::Balancer;
