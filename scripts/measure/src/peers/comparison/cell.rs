//! A cell is one workload: a number of connections, a pipeline depth, an operation and a value size.
//! Each cell has a name such as `50x16/get/small`, which is used in reports.

use crate::named::named;
use clap::ValueEnum;
use std::fmt;

named! {
    /// The operation that clients send.
    #[derive(ValueEnum)]
    pub(crate) enum Operation {
        Get = "get",
        Set = "set",
        /// Nine reads per write, with zipfian keys
        Mix = "mix",
    }
}

named! {
    /// The size of values.
    pub(crate) enum Size {
        Small = "small",
        Kilobyte = "1kb",
    }
}

impl Size {
    pub(crate) const fn bytes(self) -> usize {
        match self {
            Self::Small => 3,
            Self::Kilobyte => 1000,
        }
    }
}

/// One workload.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Cell {
    pub(crate) operation: Operation,
    pub(crate) size: Size,
    pub(crate) connections: usize,
    pub(crate) pipeline: usize,
}

impl fmt::Display for Cell {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { operation, size, connections, pipeline } = self;
        write!(out, "{connections}x{pipeline}/{operation}/{size}")
    }
}
