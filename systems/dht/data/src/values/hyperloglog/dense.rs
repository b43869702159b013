//! The loops over all registers of a HyperLogLog. *Packed* registers take three bytes for each four, and *expanded* ones a byte each.
//!
//! Each loop is compiled for several instruction sets. The compiler vectorizes it only if the helpers are called directly, so the three
//! functions cannot share a loop that takes a closure.

use fearless_simd::{Level, dispatch};

/// Raises packed registers to other packed registers.
pub(super) fn raise_packed(own: &mut [u8], other: &[u8]) {
    dispatch!(Level::new(), _ => {
        for (own, other) in own.as_chunks_mut().0.iter_mut().zip(other.as_chunks().0) {
            *own = pack(maximum(expand(*own), expand(*other)));
        }
    });
}

/// Raises expanded registers to packed ones.
pub(super) fn raise_expanded(own: &mut [u8], packed: &[u8]) {
    dispatch!(Level::new(), _ => {
        for (own, packed) in own.as_chunks_mut().0.iter_mut().zip(packed.as_chunks().0) {
            *own = maximum(*own, expand(*packed));
        }
    });
}

pub(super) fn pack_all(expanded: &[u8], into: &mut [u8]) {
    dispatch!(Level::new(), _ => {
        for (into, expanded) in into.as_chunks_mut().0.iter_mut().zip(expanded.as_chunks().0) {
            *into = pack(*expanded);
        }
    });
}

#[inline(always)]
fn expand([first, second, third]: [u8; 3]) -> [u8; 4] {
    [first & 63, (first >> 6 | second << 2) & 63, (second >> 4 | third << 4) & 63, third >> 2]
}

#[inline(always)]
fn pack([first, second, third, fourth]: [u8; 4]) -> [u8; 3] {
    [first | second << 6, second >> 2 | third << 4, third >> 4 | fourth << 2]
}

#[inline(always)]
fn maximum(one: [u8; 4], other: [u8; 4]) -> [u8; 4] {
    [one[0].max(other[0]), one[1].max(other[1]), one[2].max(other[2]), one[3].max(other[3])]
}
