//! Table-driven tests of every reader and writer in the crate, with input split at every position.

mod corpus;
#[path = "../../../../fuzz/src/corpus_files.rs"]
mod corpus_files;
mod cuts;
mod frame;
mod http;
mod link;
mod peer;
mod pieces;
mod reply;
mod request;
mod websocket;
mod writer;
