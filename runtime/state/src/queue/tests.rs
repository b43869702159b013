//! Tests each guarantee of the queue, and compares the queue with a simple model under random operations.

use super::*;
use machine::{Rng, Seed, WallTime};
use std::assert_matches;

const POLICY: RetryPolicy =
    RetryPolicy { attempts_max: 3, pause: Duration::from_nanos(10), pause_max: Duration::from_nanos(25) };

fn at(nanos: u64) -> Instant {
    Instant::from_nanos(nanos)
}

#[test]
fn groups_take_turns_and_keep_their_order() {
    let mut queue: Queue<u8> = Queue::new();
    for token in 0..4 {
        queue.add(1, token);
    }
    queue.add(2, 10);
    queue.add(3, 20);
    let taken: Vec<u64> = core::iter::from_fn(|| queue.take(0)).map(|lease| lease.token).collect();
    assert_eq!(taken, [0, 10, 20, 1, 2, 3]);
}

#[test]
fn items_with_an_arrival_keep_their_place_across_groups() {
    let mut queue: Queue<u8> = Queue::new();
    queue.add(9, 90);
    let urgent = queue.add(9, 91);
    queue.prioritize(urgent, 1);
    let items = [(1, 3), (1, 1), (2, 5), (1, 2), (2, 4), (1, 6)].map(|(group, arrival)| {
        let item = queue.add(group, arrival);
        queue.set_arrival(item, arrival);
        item
    });
    assert_eq!(queue.take(0).map(|lease| lease.token), Some(91));
    let first = queue.take(0).expect("the item should be ready");
    queue.pass();
    assert!(queue.give_back(first.item, first.attempt, 0));
    assert_eq!(queue.peek(), Some(4));
    queue.end_passes();
    queue.remove(items[0]);
    let taken: Vec<u64> = core::iter::from_fn(|| queue.take(0)).map(|lease| lease.token).collect();
    assert_eq!(taken, [1, 2, 4, 5, 6, 90]);
    assert_eq!(queue.counts(), Counts { leased: 7, ..Counts::default() });
}

#[test]
fn a_late_result_changes_nothing() {
    let mut queue: Queue<u8> = Queue::new();
    let item = queue.add(1, 7);
    let first = queue.take(0).expect("the item should be ready");
    assert_eq!(queue.lost(item, first.attempt, 0, &POLICY, at(0)), Lost::Again(at(10)));
    assert!(!queue.done(item, first.attempt, 0), "a result for an ended lease was accepted");
    assert_eq!(queue.take(1), None);
    queue.wake(at(10));
    let second = queue.take(1).expect("the item should be ready after its backoff");
    assert_eq!(second.attempt, 2);
    assert!(!queue.done(item, first.attempt, 0), "a result for an old attempt was accepted");
    assert!(!queue.done(item, second.attempt, 0), "the wrong holder was accepted");
    assert!(queue.done(item, second.attempt, 1));
    assert!(!queue.done(item, second.attempt, 1), "the item was completed twice");
    assert_eq!(queue.counts(), Counts::default());
}

#[test]
fn item_that_used_all_attempts_is_dead_until_revived() {
    let mut queue: Queue<u8> = Queue::new();
    let item = queue.add(1, 7);
    for attempt in 1..=3 {
        queue.wake(at(1000 * u64::from(attempt)));
        assert_eq!(queue.take(0).map(|lease| lease.attempt), Some(attempt));
        let lost = queue.lost(item, attempt, 0, &POLICY, at(1000 * u64::from(attempt)));
        assert_eq!(lost == Lost::Dead, attempt == 3, "{lost:?}");
    }
    assert_eq!(queue.take(0), None);
    assert!(queue.revive(item) && !queue.revive(item));
    assert_eq!(queue.take(0).map(|lease| lease.attempt), Some(4));
    assert_matches!(queue.lost(item, 4, 0, &POLICY, at(0)), Lost::Again(_));
}

#[test]
fn resume_restores_attempt_counters() {
    let mut queue: Queue<u8> = Queue::new();
    let item = queue.add(1, 7);
    queue.resume(item, 5, 2);
    assert_eq!(queue.tried(item), 2);
    assert_eq!(queue.take(0).map(|lease| lease.attempt), Some(6));
    assert_eq!(
        queue.lost(item, 6, 0, &POLICY, at(0)),
        Lost::Dead,
        "the third counted attempt should be the last"
    );
}

#[test]
fn a_higher_priority_goes_first_and_groups_take_turns_within_each() {
    let mut queue: Queue<u8> = Queue::new();
    let items: Vec<Key> = (0..6_u64).map(|token| queue.add(token as u32 % 2, token)).collect();
    queue.prioritize(items[2], -1);
    queue.prioritize(items[5], 10);
    queue.prioritize(items[4], 10);
    let taken: Vec<u64> = core::iter::from_fn(|| queue.take(0)).map(|lease| lease.token).collect();
    assert_eq!(taken, [5, 4, 0, 1, 3, 2]);
}

#[test]
fn passed_line_is_served_again_after_end_passes() {
    let mut queue: Queue<u8> = Queue::new();
    let first = queue.add(1, 10);
    queue.add(1, 11);
    queue.add(2, 20);
    queue.pass();
    assert_eq!(queue.peek(), Some(20));
    queue.add(1, 12);
    assert_eq!(queue.take(0).map(|lease| lease.token), Some(20));
    assert_eq!((queue.take(0), queue.counts().ready), (None, 3));
    queue.remove(first);
    queue.end_passes();
    let taken: Vec<u64> = core::iter::from_fn(|| queue.take(0)).map(|lease| lease.token).collect();
    assert_eq!(taken, [11, 12]);
}

#[test]
fn postponing_does_not_use_up_attempts() {
    let mut queue: Queue<u8> = Queue::new();
    let item = queue.add(1, 7);
    for attempt in 1..=5 {
        queue.wake(at(100 * u64::from(attempt)));
        assert_eq!(queue.take(0).map(|lease| lease.attempt), Some(attempt));
        assert!(!queue.postpone(item, attempt, 1, at(0)), "the wrong holder was accepted");
        assert!(queue.postpone(item, attempt, 0, at(100 * u64::from(attempt) + 50)));
        assert_eq!((queue.take(0), queue.tried(item)), (None, 0));
    }
    queue.wake(at(1000));
    assert_matches!(queue.take(0), Some(Lease { attempt: 6, .. }));
    assert_matches!(queue.lost(item, 6, 0, &POLICY, at(1000)), Lost::Again(_));
}

#[test]
fn keys_are_removed_by_age_and_by_count() {
    let mut keys = Keys::new();
    for second in 0..5u64 {
        keys.put(&[second as u8], second, WallTime::from_millis(second * 1000));
    }
    keys.put(&[0], 99, WallTime::from_millis(9000));
    assert_eq!(keys.get(&[0]), Some(0), "the first value should be kept");
    keys.forget(WallTime::from_millis(6000), Duration::from_secs(5), 10);
    assert_eq!((keys.get(&[1]), keys.get(&[2])), (None, Some(2)));
    keys.forget(WallTime::from_millis(6000), Duration::from_secs(5), 1);
    assert_eq!(keys.iter().map(|(_, _, value)| value).collect::<Vec<_>>(), [4]);
}

/// A reference implementation that uses linear search.
#[derive(Debug, Default)]
struct Model {
    items: Vec<ModelItem>,
    arrivals: u64,
    /// The priority and group of each line, in round-robin order. A line consists of the ready items with the same priority and group.
    turns: Vec<(i8, u32)>,
}

#[derive(Debug, Clone)]
struct ModelItem {
    key: Key,
    line: (i8, u32),
    token: u64,
    attempt: u32,
    forgiven: u32,
    arrived: u64,
    state: State<u8>,
}

impl Model {
    fn ready(&mut self, index: usize) {
        self.arrivals += 1;
        let line = self.items[index].line;
        let had = self.items.iter().any(|item| item.line == line && item.state == State::Ready);
        self.items[index].arrived = self.arrivals;
        self.items[index].state = State::Ready;
        if !had {
            self.turns.push(line);
        }
    }

    fn drop_empty_lines(&mut self) {
        let items = &self.items;
        self.turns.retain(|line| items.iter().any(|item| item.line == *line && item.state == State::Ready));
    }

    fn take(&mut self, holder: u8) -> Option<Lease> {
        self.drop_empty_lines();
        let highest = self.turns.iter().map(|(priority, _)| *priority).max()?;
        let next = self.turns.iter().position(|(priority, _)| *priority == highest)?;
        let line = self.turns.remove(next);
        let item = self
            .items
            .iter_mut()
            .filter(|item| item.line == line && item.state == State::Ready)
            .min_by_key(|item| item.arrived)?;
        item.attempt += 1;
        item.state = State::Leased(holder);
        let lease = Lease { item: item.key, attempt: item.attempt, token: item.token };
        self.turns.push(line);
        self.drop_empty_lines();
        Some(lease)
    }

    fn counts(&self) -> Counts {
        let count =
            |wanted: fn(&State<u8>) -> bool| self.items.iter().filter(|item| wanted(&item.state)).count();
        Counts {
            ready: count(|state| *state == State::Ready),
            delayed: count(|state| matches!(state, State::Delayed(_))),
            leased: count(|state| matches!(state, State::Leased(_))),
            dead: count(|state| *state == State::Dead),
        }
    }
}

/// Applies random operations to the queue and the model. If `accept_late` is set, `done` is always called with the item's current attempt
/// number, even for a result of another attempt. This simulates a queue that wrongly accepts late results, a bug that the comparison must
/// detect.
fn agree(seed: u64, accept_late: bool) -> Result<(), String> {
    let mut stream = Seed::new(seed).stream("work");
    let (mut queue, mut model): (Queue<u8>, Model) = (Queue::new(), Model::default());
    let mut now = 0;
    for step in 0..600u64 {
        let any = |stream: &mut Rng, model: &Model| {
            let index = stream.below(model.items.len().max(1) as u64) as usize;
            (index < model.items.len()).then_some(index)
        };
        match stream.below(11) {
            0 | 1 => {
                let group = stream.below(4) as u32;
                let key = queue.add(group, step);
                let state = State::Dead;
                let line = (0, group);
                let item = ModelItem { key, line, token: step, attempt: 0, forgiven: 0, arrived: 0, state };
                model.items.push(item);
                model.ready(model.items.len() - 1);
            }
            2 | 3 => {
                let holder = stream.below(3) as u8;
                let (ours, theirs) = (queue.take(holder), model.take(holder));
                if ours != theirs {
                    return Err(format!("took {ours:?}, not {theirs:?}"));
                }
            }
            4 => {
                let Some(index) = any(&mut stream, &model) else { continue };
                let item = model.items[index].clone();
                let (attempt, holder) = (stream.between(0, 3) as u32, stream.below(3) as u8);
                let is_right = item.state == State::Leased(holder) && item.attempt == attempt;
                let current = item.attempt;
                let reported = if accept_late { current } else { attempt };
                let ours = queue.done(item.key, reported, holder);
                if ours != is_right {
                    return Err(format!("done returned {ours}, the model {is_right}"));
                }
                if is_right {
                    model.items.remove(index);
                }
            }
            5 => {
                let Some(index) = any(&mut stream, &model) else { continue };
                let State::Leased(holder) = model.items[index].state else { continue };
                let item = &mut model.items[index];
                let ours = queue.lost(item.key, item.attempt, holder, &POLICY, at(now));
                let tried = item.attempt - item.forgiven;
                let expected = match tried {
                    3.. => Lost::Dead,
                    tried => Lost::Again(at(now + [10, 20][tried as usize - 1])),
                };
                if ours != expected {
                    return Err(format!("lost returned {ours:?}, the model {expected:?}"));
                }
                item.state = match expected {
                    Lost::Again(at) => State::Delayed(at),
                    Lost::Dead | Lost::Late => State::Dead,
                };
            }
            6 => {
                let Some(index) = any(&mut stream, &model) else { continue };
                let item = model.items.remove(index);
                if queue.remove(item.key) != Some(item.state) {
                    return Err("remove returned the wrong state".into());
                }
            }
            7 => {
                let Some(index) = any(&mut stream, &model) else { continue };
                match model.items[index].state {
                    State::Dead => {
                        model.items[index].forgiven = model.items[index].attempt;
                        model.ready(index);
                        if !queue.revive(model.items[index].key) {
                            return Err("not revived".into());
                        }
                    }
                    State::Leased(holder) => {
                        let (key, attempt) = (model.items[index].key, model.items[index].attempt);
                        model.items[index].forgiven += 1;
                        model.ready(index);
                        if !queue.give_back(key, attempt, holder) {
                            return Err("not given back".into());
                        }
                    }
                    State::Ready | State::Delayed(_) => {}
                }
            }
            8 => {
                let Some(index) = any(&mut stream, &model) else { continue };
                let (priority, key) = (stream.below(3) as i8 - 1, model.items[index].key);
                queue.prioritize(key, priority);
                let (is_ready, before) = (model.items[index].state == State::Ready, model.items[index].line);
                if before.0 != priority {
                    // The item leaves its line and joins the end of another.
                    model.items[index].state = if is_ready { State::Dead } else { model.items[index].state };
                    model.items[index].line.0 = priority;
                    model.drop_empty_lines();
                    if is_ready {
                        model.ready(index);
                    }
                }
            }
            9 => {
                let Some(index) = any(&mut stream, &model) else { continue };
                let until = at(now + stream.below(30));
                let item = &mut model.items[index];
                match item.state {
                    State::Ready => {
                        queue.delay(item.key, until);
                        item.state = State::Delayed(until);
                    }
                    State::Leased(holder) => {
                        if !queue.postpone(item.key, item.attempt, holder, until) {
                            return Err("not postponed".into());
                        }
                        item.forgiven += 1;
                        item.state = State::Delayed(until);
                    }
                    State::Delayed(_) | State::Dead => {}
                }
            }
            _ => {
                now += stream.below(12);
                queue.wake(at(now));
                let mut due: Vec<(Instant, Key, usize)> = Vec::new();
                for (index, item) in model.items.iter().enumerate() {
                    if let State::Delayed(until) = item.state
                        && until <= at(now)
                    {
                        due.push((until, item.key, index));
                    }
                }
                due.sort_unstable();
                for (_, _, index) in due {
                    model.ready(index);
                }
            }
        }
        model.drop_empty_lines();
        if queue.counts() != model.counts() {
            return Err(format!("{:?}, the model {:?}", queue.counts(), model.counts()));
        }
    }
    Ok(())
}

#[test]
fn matches_the_model_under_random_operations() {
    for seed in 0..300 {
        agree(seed, false).unwrap_or_else(|why| panic!("seed {seed}: {why}"));
    }
}

#[test]
fn the_model_detects_accepted_late_attempts() {
    assert!((0..20).any(|seed| agree(seed, true).is_err()));
}
