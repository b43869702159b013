use super::*;
use machine::{Rng, Seed};
use std::collections::{BTreeMap, BTreeSet};

type Model = BTreeMap<Vec<u8>, f64>;

fn in_order(model: &Model) -> Vec<Element<'_>> {
    let mut elements: Vec<_> =
        model.iter().map(|(member, score)| Element { score: *score, member }).collect();
    elements.sort_by(|one, other| one.partial_cmp(other).unwrap());
    elements
}

/// Returns a random member out of `count` possible members. These include the empty string, short members, long members with a common
/// prefix, and members that begin with the byte 0xff. That byte is a special case, because it also begins a *handle*: the 8-byte hash that
/// represents a long member in the tree (see `members.rs`).
fn member(random: &mut Rng, count: u64) -> Vec<u8> {
    match random.below(count) {
        0 => Vec::new(),
        number if number % 7 == 0 => format!("{number:060}").into_bytes(),
        number if number % 11 == 0 => (number << 8 | 0xff).to_le_bytes().to_vec(),
        number if number % 2 == 0 => format!("{number:040}").into_bytes(),
        number => number.to_string().into_bytes(),
    }
}

/// Returns one of about `count` scores.
fn score(random: &mut Rng, count: u64) -> f64 {
    match random.below(count) {
        1 => f64::INFINITY,
        2 => f64::NEG_INFINITY,
        number => number as f64 * [1.0, -1.0, 0.25, 1.0 / 3.0, 1e12][number as usize % 5],
    }
}

impl PartialEq<Element<'_>> for StoredElement<'_> {
    fn eq(&self, other: &Element<'_>) -> bool {
        self.with_text(|element| element == *other)
    }
}

fn check(set: &SortedSet, model: &Model, random: &mut Rng) {
    let expected = in_order(model);
    let set = set.as_ref();
    assert!(set.iter().eq(expected.iter().copied()) && set.iter().rev().eq(expected.iter().rev().copied()));
    let has_equal_scores =
        expected.first().map(|first| first.score) == expected.last().map(|last| last.score);
    for (rank, element) in expected.iter().enumerate().step_by(1 + random.below(9) as usize) {
        assert_eq!(set.rank(element.member), Some((rank, element.score)));
        assert_eq!(set.get(rank).unwrap(), *element);
        assert_eq!(
            set.count_below(element.score),
            expected.partition_point(|other| other.score < element.score)
        );
        assert_eq!(
            set.count_up_to(element.score),
            expected.partition_point(|other| other.score <= element.score)
        );
        assert!(!has_equal_scores || set.count_members_below(element.member) == rank);
    }
    let mut scanned = BTreeSet::new();
    let mut cursor = 0;
    loop {
        cursor = set.scan(cursor, 50, |found| {
            assert!(model[&found.member.to_vec()] == found.score && scanned.insert(found.member))
        });
        if cursor == 0 {
            break;
        }
    }
    assert_eq!(scanned.len(), model.len());
    if let SortedSetRef::Large(large) = set {
        assert_eq!(large.tree.bytes(), large.tree.counted_bytes());
    }
}

#[test]
fn a_sorted_set_matches_a_model_and_its_copies_do_not_change() {
    sim::for_seeds(12, |seed| {
        let mut random = Seed::new(seed).stream("changes");
        let members = [20, 200, 2_000, 8_000][seed as usize % 4];
        let scores = [1, 10, 100_000][seed as usize % 3];
        let mut set = SortedSet::default();
        let mut model = Model::new();
        for round in (0..6).chain(0..6) {
            if round == 2 {
                set = SortedSet::of(
                    model.iter().map(|(member, &score)| Element { score, member }).collect(),
                    seed,
                );
            }
            let copy = (set.clone(), model.clone());
            for _ in 0..members / 2 {
                let member = member(&mut random, members);
                if random.below(5) < round {
                    assert_eq!(set.remove(&member), model.remove(&member).is_some());
                } else {
                    let score = score(&mut random, scores);
                    assert_eq!(
                        set.insert(Element { score, member: &member }, seed),
                        model.insert(member, score)
                    );
                }
            }
            let start = random.below(model.len() as u64 + 1) as usize * (round % 2) as usize;
            let ranks = start..start + random.below((model.len() - start) as u64 + 1) as usize;
            set.remove_range(ranks.clone());
            in_order(&model.clone())[ranks].iter().for_each(|element| _ = model.remove(element.member));
            check(&set, &model, &mut random);
            check(&copy.0, &copy.1, &mut random);
        }
        model.keys().for_each(|member| assert!(set.remove(member)));
        if let SortedSet::Large(large) = &set {
            assert_eq!([large.tree.bytes(), large.members.table.len()], [tree::Tree::default().bytes(), 0]);
        }
    });
}

fn ascending(count: usize, member_length: usize) -> SortedSet {
    let mut set = SortedSet::default();
    for number in 0..count {
        set.insert(
            Element { score: number as f64, member: format!("{number:0member_length$}").as_bytes() },
            1,
        );
    }
    set
}

#[test]
fn a_small_set_stores_numeric_members_in_binary() {
    let mut set = SortedSet::default();
    set.insert(Element { score: 1.0, member: b"1700000000000" }, 0);
    assert_eq!(set.packed().map(<[u8]>::len), Some(4 + 6));
}

#[test]
fn a_long_member_is_stored_once() {
    assert!(ascending(500, 1000).bytes() < 500 * 1200);
}

#[test]
fn an_empty_range_after_the_last_rank_removes_nothing() {
    let mut set = ascending(500, 10);
    set.remove_range(500..500);
    assert_eq!(set.as_ref().len(), 500);
}

#[test]
fn the_tree_shrinks_when_most_elements_are_removed() {
    let mut set = ascending(20_000, 10);
    (0..200).for_each(|kept| set.remove_range(kept + 1..kept + 100));
    let SortedSet::Large(large) = &set else { panic!("the set is large") };
    assert_eq!(large.tree.len(), 200);
    assert!(large.tree.bytes() < 200 * 50, "{}", large.tree.bytes());
}

#[test]
fn a_large_set_is_freed_in_steps_and_its_copy_is_kept() {
    let mut set = ascending(20_000, 30);
    let mut copy = set.clone();
    set.remove_range(0..1);
    while set.free_some() {}
    drop(set);
    assert!(copy.as_ref().iter().map(|element| element.score as usize).eq(0..20_000));
    assert!((0..).take_while(|_| copy.free_some()).count() > 1);
}
