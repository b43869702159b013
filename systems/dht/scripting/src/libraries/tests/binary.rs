//! Tests of `cmsgpack`, `struct` and `bit`.

use super::check;

#[test]
fn cmsgpack_packs_the_shortest_form() {
    check(&[
        ("hex(cmsgpack.pack(nil, false, true, type, cjson.null))", "c0c2c3c0c0"),
        ("hex(cmsgpack.pack(127, 128, 256, 65536, 2^32))", "7fcc80cd0100ce00010000cf0000000100000000"),
        ("hex(cmsgpack.pack(-32, -33, -129, -32769, -2^31 - 1))", "e0d0dfd1ff7fd2ffff7fffd3ffffffff7fffffff"),
        (
            "hex(cmsgpack.pack(tonumber('-0'), 0.5, 0.1, 2^63, 1/0))",
            "00ca3f000000cb3fb999999999999aca5f000000ca7f800000",
        ),
        ("hex(cmsgpack.pack('', 'a', {}, {1}, {a = 1}, {[2] = 1}))", "a0a16190910181a16101810201"),
        (
            "hex(cmsgpack.pack(('x'):rep(32)):sub(1, 2)), hex(cmsgpack.pack(('x'):rep(256)):sub(1, 3))",
            "d920 da0100",
        ),
        ("hex(cmsgpack.pack(('x'):rep(65536)):sub(1, 5))", "db00010000"),
        ("local t = {} for i = 1, 16 do t[i] = 0 end return hex(cmsgpack.pack(t):sub(1, 3))", "dc0010"),
        (
            "local t = {} for i = 1, 65536 do t[-i] = 0 end return hex(cmsgpack.pack(t):sub(1, 5))",
            "df00010000",
        ),
        ("local t = {} t[1] = t return hex(cmsgpack.pack(t))", "91919191919191919191919191919191c0"),
        ("cmsgpack.pack()", "s:1: bad argument #0 to 'pack' (MessagePack pack needs input.)"),
    ]);
}

#[test]
fn cmsgpack_unpacks_streams() {
    check(&[
        ("cmsgpack.unpack(unhex('ffc0c3d1ff7fcfffffffffffffffffdb0000000161'))", "-1 nil true -129 -1 a"),
        ("cmsgpack.unpack(unhex('df00000001a161dd000000020708')).a[2]", "8"),
        ("#cmsgpack.unpack(unhex('9301c003')), #cmsgpack.unpack(unhex('940102c004'))", "1 4"),
        ("select('#', cmsgpack.unpack(''))", "0"),
        ("cmsgpack.unpack_one(unhex('070809'))", "1 7"),
        ("cmsgpack.unpack_one(unhex('070809'), 2)", "-1 9"),
        ("cmsgpack.unpack_limit(unhex('070809'), 2)", "2 7 8"),
        ("cmsgpack.unpack_limit(unhex('070809'), 0)", "7 8 9"),
        ("cmsgpack.unpack_limit(unhex('070809'), 0, 1)", "1"),
    ]);
}

#[test]
fn cmsgpack_rejects_bad_input() {
    check(&[
        ("cmsgpack.unpack(unhex('ddffffffff01'))", "s:1: Missing bytes in input."),
        ("cmsgpack.unpack(unhex('dbffffffff61'))", "s:1: Missing bytes in input."),
        ("cmsgpack.unpack(unhex('c40161'))", "s:1: Bad data format in input."),
        ("cmsgpack.unpack(unhex('81c001'))", "table index is nil"),
        ("cmsgpack.unpack(unhex('81ca7fc0000001'))", "table index is NaN"),
        ("cmsgpack.unpack_one('abc', 4)", "s:1: Start offset 4 greater than input length 3."),
        (
            "cmsgpack.unpack_limit('abc', -1)",
            "s:1: Invalid request to unpack with offset of 0 and limit of 3.",
        ),
        (
            "cmsgpack.unpack_limit('abc')",
            "s:1: bad argument #2 to 'unpack_limit' (number expected, got no value)",
        ),
    ]);
}

#[test]
fn struct_packs_each_option() {
    check(&[
        ("hex(struct.pack('bH>hi3<I', -1, 258, '-2', 1.9, 2^32 + 5))", "ff0201fffe00000105000000"),
        ("hex(struct.pack('>lTi9', -2, 2^63, -1))", "fffffffffffffffe800000000000000000ffffffffffffffff"),
        ("hex(struct.pack('>f <d', 1, 1))", "3f800000000000000000f03f"),
        ("hex(struct.pack('c2xc0s', 'abc', 'de', 12))", "6162006465313200"),
        ("hex(struct.pack('!4bhbl', 1, 2, 3, 4))", "01000200030000000400000000000000"),
        ("struct.size('!bdc3i'), struct.size('bdz')", "24 9"),
    ]);
}

#[test]
fn struct_unpacks_values_and_the_next_position() {
    check(&[
        ("struct.unpack('bB>i3f', unhex('fffffffffe3fc00000'))", "-1 255 -2 1.5 10"),
        (r"struct.unpack('Bc0sxc', '\2abcd\0-e')", "ab cd e 9"),
        (r"struct.unpack('!h', '---\0\1\0', 4)", "1 7"),
    ]);
}

#[test]
fn struct_rejects_bad_formats_and_data() {
    check(&[
        ("struct.pack('z')", "s:1: bad argument #1 to 'pack' (invalid format option 'z')"),
        ("struct.pack('b')", "s:1: bad argument #2 to 'pack' (number expected, got nil)"),
        ("struct.pack('c3', 'ab')", "s:1: bad argument #3 to 'pack' (string too short)"),
        ("struct.pack('i33', 1)", "s:1: integral size 33 is larger than limit of 32"),
        ("struct.size('c2147483648')", "s:1: integral size overflow"),
        ("struct.size('!3')", "s:1: alignment 3 is not a power of 2"),
        ("struct.size('s')", "s:1: bad argument #1 to 'size' (option 's' has no fixed size)"),
        ("struct.size('c0')", "s:1: bad argument #1 to 'size' (option 'c0' has no fixed size)"),
        ("struct.unpack('h', 'a')", "s:1: bad argument #2 to 'unpack' (data string too short)"),
        ("struct.unpack('b', 'a', -1)", "s:1: bad argument #2 to 'unpack' (data string too short)"),
        (r"struct.unpack('bc0', '\255abc')", "s:1: bad argument #2 to 'unpack' (data string too short)"),
        ("struct.unpack('b', 'a', 0)", "s:1: bad argument #3 to 'unpack' (offset must be 1 or greater)"),
        ("struct.unpack('c0', 'a')", "s:1: format 'c0' needs a previous size"),
        ("struct.unpack('s', 'a')", "s:1: unfinished string in data"),
    ]);
}

#[test]
fn bit_computes_with_32_bits() {
    check(&[
        (
            "bit.tobit(2^32 + 1), bit.tobit(2^31), bit.tobit(2.5), bit.tobit('3.5'), bit.bnot(0)",
            "1 -2147483648 2 4 -1",
        ),
        ("bit.band(7, 6, 12), bit.bor(1, 2, 4), bit.bxor(5, 3), bit.band(9)", "4 7 6 9"),
        (
            "bit.lshift(1, 33), bit.rshift(-1, 28), bit.arshift(-16, 2), bit.lshift(1, -1)",
            "2 15 -4 -2147483648",
        ),
        ("bit.rol(0x80000001, 1), bit.ror(6, 33), bit.tohex(bit.bswap(0x12345678))", "3 3 78563412"),
        (
            "bit.tohex(-1), bit.tohex(0xabc, -2), bit.tohex(1, 9), bit.tohex(65535, -2^31)",
            "ffffffff BC 00000001 0000FFFF",
        ),
        ("bit.bor(1, {}, 'x')", "s:1: bad argument #3 to 'bor' (number expected, got string)"),
        ("bit.tohex(1, nil)", "s:1: bad argument #2 to 'tohex' (number expected, got nil)"),
    ]);
}
