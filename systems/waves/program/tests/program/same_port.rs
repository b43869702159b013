//! Tests processes that compete for a port.

use crate::PROGRAM;
use cli_testing::same_port::check_one_winner;

#[test]
fn exactly_one_of_several_simultaneous_programs_gets_the_port() {
    check_one_winner(PROGRAM, "up --page-port 0 --unit-ports 0 --port");
}
