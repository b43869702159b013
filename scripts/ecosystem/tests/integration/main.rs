//! The tests of the library's features `axum` and `tokio-runtime`.

mod serve;
mod simulation;
mod tokio_runtime;
mod upgrades;
