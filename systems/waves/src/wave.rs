//! Wave algorithms: messages spread from one unit over all links of the network until every unit has taken part.
//!
//! `echo` and `finn` implement the algorithms. An instance of an algorithm holds the state of one wave for the units of one core. A
//! unit knows only its own links. A unit *decides* when it has learned the wave's result.
//!
//! The published algorithms assume that nothing fails. This implementation tolerates failures. While a unit is waiting for messages, it
//! sends heartbeats to the neighbours that are in turn waiting for it. A unit *gives up* on a neighbour that stays silent for too long, and
//! the result lists the missing units, so every wave terminates. A wave that ends within one heartbeat interval sends no heartbeats.
//!
//! [`running`] tracks every wave in which a core's units take part, and `started` tracks the waves that the core's own units initiated.

pub(crate) mod algorithm;
pub(crate) mod counts;
mod echo;
pub(crate) mod finn;
pub(crate) mod info;
pub(crate) mod json;
pub(crate) mod limits;
pub(crate) mod message;
mod missing;
pub(crate) mod monitor;
pub(crate) mod recording;
pub(crate) mod result;
pub(crate) mod running;
pub(crate) mod spanning_tree;
pub(crate) mod started;
mod unit_set;

pub use info::{Algorithm, Purpose, WaveId, WaveInfo};
pub use limits::WaveLimits;
pub use result::{Decision, Missing, Reading};
