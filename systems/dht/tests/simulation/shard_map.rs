//! Scenarios about the shard map: how nodes found and join shards, how the coordinator runs operations, and how shards are recovered.

mod joining;
mod operations;
mod operator;
mod recovery;
