//! Seeded simulations of networks. They share one binary, because the simulation is slow to compile.

mod algorithms;
mod requests;
mod simulation;
mod test_network;
mod transcripts;
