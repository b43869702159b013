//! Runs `waves` as an unprivileged user with the usual limit of locked memory.

use crate::PROGRAM;
use cli_testing::ordinary_user::User;

#[test]
fn a_wave_reaches_thirty_processes() {
    let user = User::new(4, PROGRAM);
    let words = ["up", "--port", "0", "--processes", "--units", "30", "--balancer", "none"];
    let waves = user.start(&words);
    let tree = waves.request("http", "GET", "/echo", "");
    assert_eq!(tree.matches("\"name\":\"unit-").count(), 30, "{tree}");
}
