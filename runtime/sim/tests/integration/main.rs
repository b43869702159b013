//! Short tests of the simulator, by topic.

mod children;
mod closing;
mod context;
mod dials;
mod disks;
mod names;
mod nodes;
mod stored_data;
mod work;
mod world;
