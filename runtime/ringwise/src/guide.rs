//! The user guide, with one page per task. Start with [`tasks`], which has the first lines and says when to use an `App` or a `Service`.

/// Expands to the text of a page, as `build.rs` has converted it.
macro_rules! page {
    ($name:literal) => {
        include_str!(concat!(env!("OUT_DIR"), "/", $name, ".md"))
    };
}

#[cfg(feature = "http")]
#[doc = page!("tasks")]
pub mod tasks {}
#[cfg(feature = "http")]
#[doc = page!("tokio")]
pub mod tokio {}
#[cfg(feature = "tasks")]
#[doc = page!("wal")]
pub mod wal {}
#[cfg(feature = "shards")]
#[doc = page!("broker")]
pub mod broker {}
#[cfg(feature = "tasks")]
#[doc = page!("cooperation")]
pub mod cooperation {}
#[cfg(feature = "tasks")]
#[doc = page!("background")]
pub mod background {}
#[cfg(feature = "shards")]
#[doc = page!("shards")]
pub mod shards {}
#[cfg(feature = "cluster")]
#[doc = page!("cluster")]
pub mod cluster {}
#[cfg(feature = "http")]
#[doc = page!("web")]
///
/// # A complete example
///
/// ```no_run
#[doc = include_str!("../examples/shortener.rs")]
/// ```
pub mod web {}
#[cfg(feature = "http")]
#[doc = page!("live")]
pub mod live {}
#[cfg(feature = "http")]
#[doc = page!("data")]
#[cfg_attr(feature = "raft", doc = concat!("\n# A complete example\n\n```no_run\n", include_str!("../examples/bank.rs"), "```"))]
pub mod data {}
#[cfg(feature = "http")]
#[doc = page!("streams")]
pub mod streams {}
#[cfg(feature = "http")]
#[doc = page!("files_and_udp")]
pub mod files_and_udp {}
// scripts/ecosystem runs the examples of this page, because they need axum.
#[cfg(all(feature = "http", not(doctest)))]
#[doc = page!("axum")]
pub mod axum {}
#[doc = page!("service")]
pub mod service {}
#[doc = page!("messages")]
pub mod messages {}
#[doc = page!("blocking")]
pub mod blocking {}
#[doc = page!("persistence")]
///
/// # A complete example
///
/// ```no_run
#[doc = include_str!("../examples/key_value.rs")]
/// ```
pub mod persistence {}
#[cfg(feature = "raft")]
#[doc = page!("replication")]
///
/// # A complete example
///
/// ```no_run
#[doc = include_str!("../examples/replicated.rs")]
/// ```
pub mod replication {}
#[doc = page!("child_processes")]
pub mod child_processes {}
#[cfg(feature = "http")]
#[doc = page!("http")]
pub mod http {}
#[cfg(feature = "http")]
#[doc = page!("outgoing")]
pub mod outgoing {}
#[cfg(feature = "tls")]
#[doc = page!("tls")]
pub mod tls {}
#[cfg(feature = "test")]
#[doc = page!("testing")]
pub mod testing {}
#[doc = page!("deploying")]
pub mod deploying {}
#[doc = page!("limits")]
pub mod limits {}
