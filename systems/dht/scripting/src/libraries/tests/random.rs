//! Tests the libraries with seeded random input: values must survive encoding and decoding, and malformed input must cause no crash.

use super::new_state;
use machine::Seed;

const SEEDS: u64 = 10;
const ROUNDS_PER_SEED: u32 = 300;

/// Runs `round` repeatedly with the generators of `random.lua`.
fn run(round: &str) {
    for seed in 0..SEEDS {
        let lua = new_state();
        let mut rng = Seed::new(seed).stream("libraries");
        let random = lua.create_function_mut(move |_, (low, high): (i64, i64)| {
            Ok(low + rng.below((high - low + 1) as u64) as i64)
        });
        lua.globals().set("random", random.unwrap()).unwrap();
        lua.load(include_str!("random.lua")).exec().unwrap();
        if let Err(error) = lua.load(format!("for _ = 1, {ROUNDS_PER_SEED} do {round} end")).exec() {
            panic!("seed {seed}: {error}");
        }
    }
}

#[test]
fn values_survive_json_and_msgpack() {
    run("local value = random_value(4)
         assert(equal(cjson.decode(cjson.encode(value)), value), cjson.encode(value))
         assert(equal(cmsgpack.unpack(cmsgpack.pack(value)), value), cjson.encode(value))");
}

#[test]
fn json_numbers_match_the_c_library() {
    run("local number = random(-2^52, 2^52) / 2^random(0, 52) * pick({1, 1, 2^random(-1000, 900), 10^random(-20, 5)})
         local format = '%.' .. cjson.encode_number_precision(random(1, 14)) .. 'g'
         assert(cjson.encode(number) == format:format(number), format:format(number))
         assert(cjson.decode(('%.17g'):format(number)) == number, number)");
}

#[test]
fn records_survive_struct() {
    run("local size, text = random(1, 6), random_bytes(40)
         local format = pick({'<', '>', '!', '>!2'}) .. 'Bc0i' .. size .. 'xI' .. size .. 'd'
         local signed, unsigned = random(-256^size / 2, 256^size / 2 - 1), random(0, 256^size - 1)
         local record = struct.pack(format, #text, text, signed, unsigned, signed / 7)
         assert(equal({struct.unpack(format, record)}, {text, signed, unsigned, signed / 7, #record + 1}), format)");
}

#[test]
fn decoders_survive_random_and_mutated_bytes() {
    run("local value = random_value(3)
         survives(cjson.decode, random_bytes(12))
         survives(cjson.decode, mutate(cjson.encode(value)))
         survives(cmsgpack.unpack, random_bytes(12))
         survives(cmsgpack.unpack_limit, mutate(cmsgpack.pack(value, value)), random(-1, 3), random(-1, 3))");
}

#[test]
fn struct_survives_random_formats() {
    run("local format = random_format()
         survives(struct.size, format)
         survives(struct.pack, format, random_number(), random_value(0), random_number(), random_value(0))
         survives(struct.unpack, format, random_bytes(60), pick({1, 1, random(-9, 60), random_number()}))");
}
