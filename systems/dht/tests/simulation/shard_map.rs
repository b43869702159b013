//! Tests of the shard map, which lists a cluster's shards and their slots. They cover how nodes create and join shards, how slots are moved
//! between shards, and how shards are recovered.

mod joining;
mod operations;
mod operator;
mod recovery;
