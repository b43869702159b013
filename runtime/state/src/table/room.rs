//! Rounds allocations to the allocator's size classes, so that no space inside a block is wasted and the accounted
//! memory matches the real use.

/// Rounds `bytes` up to the next size class, assuming four classes between powers of two as in mimalloc and jemalloc.
/// Above 64 bytes, this adds at most a quarter, and an eighth on average.
pub(super) const fn size_class_bytes(bytes: usize) -> usize {
    if bytes <= 64 {
        return bytes.next_multiple_of(16);
    }
    let step = 1usize << (usize::BITS - 1 - (bytes - 1).leading_zeros() - 2);
    bytes.next_multiple_of(step)
}

/// Reserves space for one more item, growing the vector only to the next size class.
pub(super) fn make_room<T>(items: &mut Vec<T>) {
    if items.len() == items.capacity() {
        let whole = size_class_bytes((items.len() + 1) * size_of::<T>()) / size_of::<T>();
        items.reserve_exact(whole - items.len());
    }
}

/// Moves all items into a new vector with this capacity.
pub(super) fn moved<T>(items: &mut Vec<T>, capacity: usize) -> Vec<T> {
    let mut moved = Vec::with_capacity(capacity);
    moved.append(items);
    moved
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn size_classes_match_the_allocator() {
        let check = |bytes, expected| assert_eq!(size_class_bytes(bytes), expected, "{bytes} bytes");
        check(0, 0);
        check(1, 16);
        check(64, 64);
        check(65, 80);
        check(128, 128);
        check(129, 160);
        check(1_793, 2_048);
        check(2_048, 2_048);
        check(2_049, 2_560);
        check(65_472, 65_536);
        for bytes in 1..70_000 {
            let room = size_class_bytes(bytes);
            assert!(
                room >= bytes
                    && size_class_bytes(room) == room
                    && (room <= 64 || room <= bytes + bytes / 4 + 1)
            );
        }
    }
}
