//! Tests of the balancer's components, without the simulator.

mod balancing;
mod control;
mod inner_links;
mod partial_input;
