//! Linux's flags of open(2) that matter to the library or to the simulator. The reactor checks them against those of the C library.

const IS_ARM: bool = cfg!(target_arch = "aarch64");

pub const O_CREAT: i32 = 0o100;
pub const O_EXCL: i32 = 0o200;
pub const O_TRUNC: i32 = 0o1000;
pub const O_APPEND: i32 = 0o2000;
/// `O_SYNC` includes this bit.
pub const O_DSYNC: i32 = 0o10_000;
pub const O_DIRECT: i32 = if IS_ARM { 0o200_000 } else { 0o40_000 };
pub const O_DIRECTORY: i32 = if IS_ARM { 0o40_000 } else { 0o200_000 };
pub const O_PATH: i32 = 0o10_000_000;
pub const O_TMPFILE: i32 = 0o20_000_000 | O_DIRECTORY;
