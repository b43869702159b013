//! Distributes a run over several machines. Each machine runs `loadgen agent`, and `loadgen run --agents` coordinates
//! them.
//!
//! The cores of all agents are numbered as if they belonged to one machine, and a core's number determines its share of the connections, of
//! the request rate and of the operations. The agents connect and preload their keys, and the run starts when all agents are ready.

mod agent;
mod coordinator;
mod handshake;
mod messages;
mod run_process;

pub(super) use agent::serve;
pub(super) use coordinator::run_on_agents;
