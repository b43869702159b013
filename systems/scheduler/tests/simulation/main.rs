//! Simulated clusters. The tests share one binary, because each binary compiles the simulation again.

mod cluster;
mod crash_table;
mod faulty_node;
mod files;
mod long_jobs;
mod membership;
mod pipelines;
mod random_faults;
mod resizing;
mod schedules;
mod shutdown;
