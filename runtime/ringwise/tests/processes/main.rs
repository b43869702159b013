//! Tests that run this program again as a server.

mod embedding;
mod full_disk;
mod hot_upgrade;
#[path = "../../examples/key_value.rs"]
mod key_value;
mod support;
mod task_io;

use libtest_mimic::Arguments;

fn main() {
    if !embedding::run_if_child()
        && !full_disk::run_if_child()
        && !hot_upgrade::run_if_child()
        && !task_io::run_if_child()
    {
        let trials = full_disk::trials().into_iter().chain(hot_upgrade::trials()).chain(task_io::trials());
        libtest_mimic::run(&Arguments::from_args(), trials.chain(embedding::trials()).collect()).exit();
    }
}
