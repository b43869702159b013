//! Measures the memory footprint of a table. The program inserts keys of one size, and prints the resident memory
//! per key, the memory per key that the table itself counts, and the time taken.
//!
//! `cargo run --profile profiling -p ringwise-state --example footprint -- KEYS KEY_LEN VALUE_LEN [expiring|bounded]`
//!
//! The default is 5,000,000 keys of 16 bytes with values of 32 bytes. With `bounded`, memory is limited to half of what
//! the keys need, entries are evicted by LRU, and values have random lengths up to twice `VALUE_LEN`. Memory is
//! measured as the growth of the resident set (from `/proc` on Linux), with mimalloc, the allocator that the Ringwise
//! binaries use. Use a new process for each measurement, because previously freed memory would distort it.

use machine::{Seed, WallTime};
use state::table::ENTRY_OVERHEAD;
use state::{Expiry, Policy, Slot, Table, Value};
use std::time::Instant;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const NOW: WallTime = WallTime::from_millis(1_700_000_000_000);

fn main() {
    let words: Vec<String> = std::env::args().skip(1).collect();
    let number = |at: usize, otherwise: usize| {
        words.get(at).map_or(otherwise, |word| word.parse().expect("the argument must be a number"))
    };
    let (count, key_len, value_len) = (number(0, 5_000_000), number(1, 16), number(2, 32));
    let expires = words.get(3).is_some_and(|word| word == "expiring");
    let bounded = words.get(3).is_some_and(|word| word == "bounded");
    let bound = if bounded { count * (key_len + value_len + ENTRY_OVERHEAD) / 2 } else { usize::MAX };
    let mut evicted = 0;

    let mut table = Table::new(&mut Seed::new(1).stream("keys"));
    let mut values = Seed::new(1).stream("values");
    let mut value = vec![0; value_len];
    let before = resident();
    #[expect(clippy::disallowed_methods, reason = "this program measures")]
    let start = Instant::now();
    for number in 0..count {
        let key = format!("{number:0key_len$}");
        if bounded {
            value.resize(values.below(2 * value_len as u64) as usize, 0);
        }
        values.fill(&mut value);
        let expiry = if expires {
            Expiry::At(WallTime::from_millis(NOW.millis() + 1_000 + values.below(86_400_000)))
        } else {
            Expiry::Never
        };
        table.set(Slot::of(key.as_bytes()), key.as_bytes(), Value::Bytes(&value), expiry, NOW);
        while table.bytes() > bound
            && let Some((slot, key)) = table.evict_candidate(Policy::AllKeysLru, &mut values, NOW, 5)
        {
            evicted += usize::from(table.remove(slot, &key, NOW));
        }
    }
    #[expect(clippy::disallowed_methods, reason = "this program measures")]
    let took = start.elapsed();
    let each = |bytes: usize| bytes as f64 / table.len() as f64;
    if bounded {
        let resident = (resident() - before) as f64 / bound as f64;
        println!("{evicted} evicted; resident {resident:.3} of the bound");
    }
    println!(
        "{count} keys of {key_len} + {value_len} bytes{}: {:.1} resident bytes per key, {:.1} accounted; \
         filled in {:.2} s, {:.0} ns per key, {:.2} moves per key",
        if expires { ", expiring" } else { "" },
        each(resident() - before),
        each(table.bytes()),
        took.as_secs_f64(),
        took.as_nanos() as f64 / count as f64,
        table.moved() as f64 / count as f64,
    );
}

/// Returns the resident set size of this process in bytes.
fn resident() -> usize {
    let pages = std::fs::read_to_string("/proc/self/statm").expect("/proc/self/statm is readable");
    let pages: usize =
        pages.split(' ').nth(1).and_then(|word| word.parse().ok()).expect("the second field is a number");
    pages * 4096
}
