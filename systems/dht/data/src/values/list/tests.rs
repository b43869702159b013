//! Tests lists against a `Vec` as the model.

use super::*;
use machine::Seed;

#[track_caller]
fn check(list: &List, model: &[Vec<u8>]) {
    let model = model.iter().map(|element| Element::new(element));
    for list in [Some(ListRef::Chunked(list)), list.packed().map(ListRef::Packed)].into_iter().flatten() {
        assert_eq!(list.len(), model.len());
        assert!(list.iter().eq(model.clone()) && list.iter_at(End::Back).eq(model.clone().rev()));
        for start in [0, model.len() / 3, model.len() * 2 / 3, model.len()] {
            assert!(list.iter_from(start).eq(model.clone().skip(start)));
        }
    }
    assert_eq!(list.bytes, list.chunks.iter().map(|chunk| chunk.cost()).sum::<usize>());
    assert!(list.chunks.iter().all(|chunk| chunk.len > 0));
}

#[test]
fn a_list_matches_a_model_and_its_copies_do_not_change() {
    sim::for_seeds(10, |seed| {
        let mut random = Seed::new(seed).stream("changes");
        let mut list = List::default();
        let mut model: Vec<Vec<u8>> = Vec::new();
        for _ in 0..400 {
            let copy = (random.below(10) == 0).then(|| (list.clone(), model.clone()));
            let length = [0, 1, 12, 239, 240, 900, 5_000][random.below(3 + seed % 5) as usize];
            let element = vec![b"01"[random.below(2) as usize]; length];
            let end = if random.below(2) == 0 { End::Front } else { End::Back };
            let index = random.below(model.len() as u64 + 1) as usize;
            let count = random.below(5) as usize;
            match random.below(12) {
                0 => {
                    list.trim(end, count);
                    let count = count.min(model.len());
                    model.drain(if end == End::Front { 0..count } else { model.len() - count..model.len() });
                }
                1 => {
                    let mut matches: Vec<usize> =
                        (0..model.len()).filter(|at| model[*at] == element).collect();
                    matches.drain(..if end == End::Back { matches.len().saturating_sub(count) } else { 0 });
                    matches.truncate(count);
                    assert_eq!(list.remove_equal(end, count, &element), matches.len());
                    matches.iter().rev().for_each(|at| drop(model.remove(*at)));
                }
                2 if index < model.len() => {
                    list.set(index, &element);
                    model[index] = element;
                }
                3..6 => {
                    list.insert(index, &element);
                    model.insert(index, element);
                }
                _ => {
                    list.push(end, &element);
                    assert_eq!(list.peek(end), Some(Element::new(&element)));
                    model.insert(if end == End::Front { 0 } else { model.len() }, element);
                }
            }
            check(&list, &model);
            copy.iter().for_each(|(list, model)| check(list, model));
            list = list.packed().map(List::unpack).unwrap_or(list);
        }
    });
}

#[test]
fn short_elements_have_less_than_two_bytes_of_overhead_each() {
    let mut list = List::default();
    (0..10_000).for_each(|_| list.push(End::Back, &[b'a'; 20]));
    assert!(list.bytes < 10_000 * 22, "{} bytes", list.bytes);
}

#[test]
fn long_elements_cost_little_more_than_their_bytes() {
    for length in [1_400, 2_100, 5_000] {
        let mut list = List::default();
        (0..100).for_each(|_| list.push(End::Back, &vec![0; length]));
        assert!(list.bytes < 100 * length * 11 / 10, "{} bytes for elements of {length}", list.bytes);
    }
}

#[test]
fn a_list_that_has_shrunk_frees_its_queue_of_chunks() {
    let element = [b'a'; CHUNK_BYTES_MAX];
    let [mut trimmed, mut filtered] = [(); 2].map(|()| {
        let mut list = List::default();
        (0..500).for_each(|_| list.push(End::Back, &element));
        list
    });
    trimmed.trim(End::Front, 498);
    filtered.remove_equal(End::Front, 498, &element);
    for list in [trimmed, filtered] {
        assert!(list.chunks.capacity() <= 4 * GROWING_CHUNKS_MAX, "{} places", list.chunks.capacity());
    }
}
