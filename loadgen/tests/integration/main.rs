//! Tests that run the program `loadgen` against scripted servers.

mod accuracy;
mod agents;
mod append;
mod consistency;
mod support;
