//! Simulated clusters. The tests share one binary, because the simulation would otherwise be compiled once for each binary.

mod cluster;
mod crash_table;
mod disks;
mod faulty_node;
mod files;
mod long_jobs;
mod membership;
mod pipelines;
mod random_faults;
mod resizing;
mod schedules;
mod shutdown;
