//! Tests of the balancer's components, without the simulator.

mod balancing;
mod control;
mod partial_input;
mod test_context;
