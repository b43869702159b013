//! Tests of groups that exchange messages directly, without the simulator.

mod identity;
mod streamed;
