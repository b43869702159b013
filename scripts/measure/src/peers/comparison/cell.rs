//! A cell is one workload of the comparison: a number of connections, a pipeline depth, an operation and a value size.
//! Each cell has a name such as `50x16/get/small`, which is used in `--only` and in reports.

use crate::named::{Named as _, named};
use clap::ValueEnum;
use std::fmt;

/// The combinations of connections and pipeline depth.
const SHAPES: [(usize, usize); 5] = [(1, 1), (50, 1), (50, 16), (1000, 1), (10_000, 1)];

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

impl Cell {
    /// Returns every cell, ordered by operation.
    fn all() -> Vec<Self> {
        let mut all = Vec::new();
        for &operation in Operation::ALL {
            for &size in Size::ALL {
                let cell = |(connections, pipeline)| Self { operation, size, connections, pipeline };
                all.extend(SHAPES.map(cell));
            }
        }
        all
    }

    /// Returns the cells that match any pattern, or all cells if there are no patterns. A pattern consists of parts of
    /// a name in any order, such as `50x16/get/small`, `get/small` or `10000x1`.
    pub(crate) fn chosen<T: AsRef<str>>(patterns: &[T]) -> Result<Vec<Self>, String> {
        let mut all = Self::all();
        let patterns: Vec<&str> = patterns.iter().map(AsRef::as_ref).collect();
        if let Some(unknown) = patterns.iter().find(|pattern| !all.iter().any(|cell| cell.has(pattern))) {
            let known: Vec<String> = all.iter().map(Self::to_string).collect();
            return Err(format!("--only {unknown} matches no cell. The cells are: {}.", known.join(" ")));
        }
        all.retain(|cell| patterns.is_empty() || patterns.iter().any(|pattern| cell.has(pattern)));
        Ok(all)
    }

    fn has(&self, pattern: &str) -> bool {
        let name = self.to_string();
        pattern.split('/').all(|part| name.split('/').any(|own| own == part))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(patterns: &[&str], expected: &[&str]) {
        let cells = Cell::chosen(patterns).expect("the patterns should match cells");
        assert_eq!(cells.iter().map(Cell::to_string).collect::<Vec<_>>(), expected);
    }

    #[test]
    fn cells_are_chosen_by_parts_of_their_names() {
        check(&["50x16/get/small"], &["50x16/get/small"]);
        check(&["small/10000x1"], &["10000x1/get/small", "10000x1/set/small", "10000x1/mix/small"]);
        check(&["1x1/get", "1x1/get/small"], &["1x1/get/small", "1x1/get/1kb"]);
        assert_eq!(Cell::chosen::<&str>(&[]).map(|all| all.len()), Ok(SHAPES.len() * 6));
    }

    #[test]
    fn unknown_pattern_error_lists_the_cells() {
        let error = Cell::chosen(&["50x17"]).expect_err("the pattern should match no cell");
        assert!(error.contains("50x17") && error.contains("10000x1/mix/1kb"), "{error}");
    }
}
