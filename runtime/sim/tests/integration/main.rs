//! Short tests of the simulator, by topic.

mod children;
mod closing;
mod dials;
mod names;
mod nodes;
mod work;
mod world;
