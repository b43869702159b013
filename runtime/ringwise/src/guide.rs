//! The user guide, with one page per task. Start with [`tasks`], which has the first lines and says when to use an `App` or a `Service`.

#[cfg(feature = "http")]
#[doc = include_str!("../guide/tasks.md")]
pub mod tasks {}
#[cfg(feature = "http")]
#[doc = include_str!("../guide/web.md")]
///
/// # A complete example
///
/// ```no_run
#[doc = include_str!("../examples/shortener.rs")]
/// ```
pub mod web {}
#[cfg(feature = "http")]
#[doc = include_str!("../guide/live.md")]
pub mod live {}
#[cfg(feature = "http")]
#[doc = include_str!("../guide/data.md")]
#[cfg_attr(feature = "raft", doc = concat!("\n# A complete example\n\n```no_run\n", include_str!("../examples/bank.rs"), "```"))]
pub mod data {}
#[cfg(feature = "http")]
#[doc = include_str!("../guide/streams.md")]
pub mod streams {}
#[cfg(feature = "http")]
#[doc = include_str!("../guide/files_and_udp.md")]
pub mod files_and_udp {}
// scripts/ecosystem runs the examples of this page, because they need axum.
#[cfg(all(feature = "http", not(doctest)))]
#[doc = include_str!("../guide/axum.md")]
pub mod axum {}
#[doc = include_str!("../guide/service.md")]
pub mod service {}
#[doc = include_str!("../guide/messages.md")]
pub mod messages {}
#[doc = include_str!("../guide/blocking.md")]
pub mod blocking {}
#[doc = include_str!("../guide/persistence.md")]
///
/// # A complete example
///
/// ```no_run
#[doc = include_str!("../examples/key_value.rs")]
/// ```
pub mod persistence {}
#[cfg(feature = "raft")]
#[doc = include_str!("../guide/replication.md")]
///
/// # A complete example
///
/// ```no_run
#[doc = include_str!("../examples/replicated.rs")]
/// ```
pub mod replication {}
#[doc = include_str!("../guide/child_processes.md")]
pub mod child_processes {}
#[cfg(feature = "http")]
#[doc = include_str!("../guide/http.md")]
pub mod http {}
#[cfg(feature = "http")]
#[doc = include_str!("../guide/outgoing.md")]
pub mod outgoing {}
#[cfg(feature = "tls")]
#[doc = include_str!("../guide/tls.md")]
pub mod tls {}
#[doc = include_str!("../guide/simulation.md")]
pub mod simulation {}
#[doc = include_str!("../guide/deploying.md")]
pub mod deploying {}
#[doc = include_str!("../guide/limits.md")]
pub mod limits {}
