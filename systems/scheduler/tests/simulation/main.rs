//! Simulated clusters. They are one program, because the simulation is compiled anew for each.

mod cluster;
mod crash_table;
mod faulty_node;
mod membership;
mod random_faults;
mod shutdown;
