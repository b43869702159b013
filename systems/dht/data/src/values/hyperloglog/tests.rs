use super::*;
use machine::Seed;

fn registers_of(log: &HyperLogLog) -> Result<Vec<u8>> {
    let mut union = Union::default();
    union.add(log.as_ref()).map(|()| union.registers().to_vec())
}

#[test]
fn both_encodings_hold_the_registers_of_an_array() {
    for seed in 0..20 {
        let mut random = Seed::new(seed).stream("updates");
        let mut log = HyperLogLog::from(EMPTY);
        let mut model = vec![0; REGISTERS];
        // Few indexes and ranks make long runs of equal values, which must be split and joined.
        let (indexes, ranks) = if seed % 2 == 0 { (100, 3) } else { (REGISTERS as u64, 32) };
        for _ in 0..400 {
            let index = REGISTERS - 1 - random.below(indexes) as usize;
            let rank = 1 + random.below(ranks) as u8;
            assert_eq!(log.apply(Update { index, rank }, 50 * seed as usize), Ok(rank > model[index]));
            model[index] = rank.max(model[index]);
            assert!(log.as_ref().is_dense() || log.0.len() <= 50 * seed as usize);
        }
        assert_eq!(registers_of(&log), Ok(model));
    }
}

#[test]
fn corrupted_runs_stay_detectable_and_cause_no_panic() {
    let mut random = Seed::new(1).stream("corruption");
    for _ in 0..300 {
        let mut log = HyperLogLog::from(EMPTY);
        log.0.truncate(HEADER + random.below(3) as usize);
        log.0.extend((0..random.below(6)).map(|_| random.next_u64() as u8));
        let is_valid = log.as_ref().runs().map(|run| run.length).sum::<usize>() == REGISTERS;
        for element in 0..10 {
            assert!(log.apply(Update::of(&[element]), 30).is_ok() || !is_valid);
        }
        assert_eq!(log.as_ref().count().is_ok(), is_valid);
        assert_eq!(registers_of(&log).is_ok(), is_valid);
    }
}

#[test]
fn merging_into_a_dense_log_equals_the_union() {
    let mut random = Seed::new(1).stream("registers");
    let mut random_dense = || {
        let mut log = HyperLogLog::from(EMPTY);
        log.make_dense().unwrap();
        random.fill(&mut log.0[HEADER..]);
        log
    };
    let mut sparse = HyperLogLog::from(EMPTY);
    for index in (0..100).chain([REGISTERS - 1]) {
        sparse.apply(Update { index, rank: 30 }, usize::MAX).unwrap();
    }
    for other in [sparse, random_dense(), random_dense(), random_dense()] {
        let mut log = random_dense();
        let mut union = Union::default();
        union.add(log.as_ref()).unwrap();
        union.add(other.as_ref()).unwrap();
        log.merge_into_dense(other.as_ref()).unwrap();
        assert_eq!(registers_of(&log).unwrap(), union.registers());
    }
}
