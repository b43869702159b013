//! Seeded simulations of networks. All tests are in one binary, so that the simulator, which is slow to compile, is compiled only once.

mod algorithms;
mod changes;
mod requests;
mod simulation;
mod test_network;
mod transcripts;
