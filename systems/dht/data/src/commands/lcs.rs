//! LCS: the longest common subsequence of two strings, computed by the textbook dynamic programming algorithm.

use crate::commands::args::Args;
use crate::commands::row::*;
use crate::keyspace::Keyspace;
use crate::protocol::errors::{Error, Result};
use crate::protocol::reply::Reply;

#[rustfmt::skip]
pub(super) const FAMILY: Family = Family { group: "string", categories: &["string"], commands: &[
    on_keys("lcs", -3, READONLY, &[KeySpec { begin: 1, find: Find::Two, usage: "RO access" }], lcs, "Finds the longest common subsequence of two strings."),
]};

/// LCS fails if its table would have more cells than this. The number of cells is about the product of the two string lengths. A table of
/// this size takes 128 MiB, and filling it blocks the core for a fraction of a second.
const CELLS_MAX: usize = 64 << 20;

/// A part of the common subsequence that is contiguous in both strings.
struct Run {
    starts: [usize; 2],
    length: usize,
}

fn lcs(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let mut read = |index| match keyspace.string(args.key(index, keyspace)) {
        Ok(value) => Ok(value.map_or_else(Vec::new, |value| value.as_bytes().to_vec())),
        Err(_) => Err("ERR The specified keys must contain string values"),
    };
    let (first, second) = (read(1)?, read(2)?);
    let (mut wants_length, mut wants_runs, mut with_lengths, mut run_min) = (false, false, false, 0);
    let mut index = 3;
    while index < args.len() {
        if args.is(index, "LEN") {
            wants_length = true;
        } else if args.is(index, "IDX") {
            wants_runs = true;
        } else if args.is(index, "WITHMATCHLEN") {
            with_lengths = true;
        } else if args.is(index, "MINMATCHLEN") && index + 1 < args.len() {
            index += 1;
            run_min = usize::try_from(args.integer(index)?).unwrap_or(0);
        } else {
            return Err(Error::SYNTAX);
        }
        index += 1;
    }
    if wants_length && wants_runs {
        return Err("ERR If you want both the length and indexes, please just use IDX.".into());
    }
    let mut runs = common_runs(&first, &second)?;
    let length = runs.iter().map(|run| run.length).sum();
    if wants_length {
        reply.count(length);
    } else if wants_runs {
        runs.retain(|run| run.length >= run_min);
        write_runs(&runs, length, with_lengths, reply);
    } else {
        let parts: Vec<&[u8]> = runs.iter().rev().map(|run| &first[run.starts[0]..][..run.length]).collect();
        reply.bulk(&parts.concat());
    }
    Ok(())
}

fn write_runs(runs: &[Run], length: usize, with_lengths: bool, reply: &mut Reply<'_>) {
    reply.resp().map(2);
    reply.bulk(b"matches");
    reply.array(runs.len());
    for run in runs {
        reply.array(2 + usize::from(with_lengths));
        for start in run.starts {
            reply.array(2);
            reply.count(start);
            reply.count(start + run.length - 1);
        }
        if with_lengths {
            reply.count(run.length);
        }
    }
    reply.bulk(b"len");
    reply.count(length);
}

/// Returns the runs from the last to the first.
fn common_runs(first: &[u8], second: &[u8]) -> Result<Vec<Run>> {
    let width = second.len() + 1;
    let cells = width.saturating_mul(first.len() + 1);
    if cells > CELLS_MAX {
        return Err("ERR Insufficient memory, transient memory for LCS exceeds proto-max-bulk-len".into());
    }
    // Because of `CELLS_MAX`, the shorter string has at most 8,192 bytes. The length of a common subsequence therefore fits into 16 bits.
    let mut lengths = vec![0_u16; cells];
    for (row, one) in first.iter().enumerate() {
        let (above, current) = lengths[row * width..].split_at_mut(width);
        let mut left = 0;
        for ((cell, above), other) in current[1..].iter_mut().zip(above.windows(2)).zip(second) {
            // Neighbouring cells differ by at most one, so a match gives the maximum.
            left = left.max(above[1].max(above[0] + u16::from(one == other)));
            *cell = left;
        }
    }
    let mut runs: Vec<Run> = Vec::new();
    let (mut row, mut column) = (first.len(), second.len());
    while row > 0 && column > 0 {
        if first[row - 1] == second[column - 1] {
            let length = runs.pop_if(|run| run.starts == [row, column]).map_or(0, |run| run.length);
            (row, column) = (row - 1, column - 1);
            runs.push(Run { starts: [row, column], length: length + 1 });
        } else if lengths[(row - 1) * width + column] > lengths[row * width + column - 1] {
            row -= 1;
        } else {
            column -= 1;
        }
    }
    Ok(runs)
}
