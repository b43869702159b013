//! Tests sets against a `Vec` in insertion order as the model.

use super::*;
use machine::Seed;

#[track_caller]
fn check(set: &Set, model: &[Vec<u8>]) {
    let set = set.as_ref();
    let mut found: Vec<Vec<u8>> = set.iter().map(Element::to_vec).collect();
    if set.encoding() == "intset" {
        assert!(set.iter().is_sorted());
    }
    let mut expected = model.to_vec();
    found.sort();
    expected.sort();
    assert!(found == expected && set.len() == model.len());
    assert!(model.iter().all(|member| set.contains(member)));
}

#[test]
fn a_set_matches_a_model_and_its_copies_do_not_change() {
    sim::for_seeds(12, |seed| {
        let mut random = Seed::new(seed).stream("changes");
        let members = [10, 120, 1_200][seed as usize % 3];
        let mut set = Set::default();
        let mut model: Vec<Vec<u8>> = Vec::new();
        for round in 0..10 {
            let copy = (set.clone(), model.clone());
            for _ in 0..members / 2 {
                let number = random.below(members) as i64 - 5;
                let member = match random.below(2 + seed / 3 % 4 * round / 9 * 2) {
                    0 | 1 => (number << (seed * 2 % 54)).to_string(),
                    2 | 3 => format!("0{number}"),
                    _ => format!("{number:300}"),
                };
                let member = member.into_bytes();
                let index = model.iter().position(|other| *other == member);
                assert_eq!(set.as_ref().contains(&member), index.is_some());
                if random.below(12) < round {
                    assert_eq!(
                        set.remove(Element::Text(&member)),
                        index.map(|at| model.remove(at)).is_some()
                    );
                } else {
                    assert_eq!(set.insert(Element::Text(&member), seed), index.is_none());
                    model.extend(index.is_none().then_some(member));
                }
            }
            check(&set, &model);
            check(&copy.0, &copy.1);
            let drawn = set.as_ref().random(&mut random).map(Element::to_vec);
            assert!(drawn.map_or(model.is_empty(), |drawn| model.contains(&drawn)));
        }
        model.iter().for_each(|member| assert!(set.remove(Element::new(member))));
        assert!(set.is_empty() && set.bytes() <= Set::Table(Arc::new(FieldTable::new(0))).bytes());
    });
}

#[test]
fn a_set_changes_its_form_where_redis_does() {
    let encoding = |integers: usize, text: &[&str]| {
        let mut set = Set::default();
        (0..integers).for_each(|number| _ = set.insert(Element::Integer(number as i64), 0));
        text.iter().for_each(|member| _ = set.insert(Element::Text(member.as_bytes()), 0));
        set.as_ref().encoding()
    };
    assert_eq!([encoding(512, &[]), encoding(513, &[])], ["intset", "hashtable"]);
    assert_eq!([encoding(127, &["a"]), encoding(128, &["a"])], ["listpack", "hashtable"]);
    assert_eq!([encoding(0, &[&"a".repeat(64)]), encoding(0, &[&"a".repeat(65)])], ["listpack", "hashtable"]);
}

#[test]
fn a_sequence_stores_a_shared_mark_once_and_keeps_its_order_when_the_marks_differ() {
    for other in ["", "7", "longer"] {
        let mut set = Set::default();
        for member in ["bb", "aa", "cc"] {
            set.insert(Element::new(member.as_bytes()), 0);
        }
        assert!(set.remove(Element::Text(b"aa")));
        assert_eq!(set.packed().map(<[u8]>::len), Some(EMPTY_SEQUENCE.len() + 4));
        assert!(set.insert(Element::new(other.as_bytes()), 0));
        assert!(set.as_ref().iter().eq(["bb", "cc", other].map(|member| Element::new(member.as_bytes()))));
    }
}
