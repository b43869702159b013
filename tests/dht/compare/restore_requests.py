"""Generates RESTORE requests for test_redis.py, with payloads in the encodings that every reference server accepts.

By default, Redis does not validate the contents of a packed encoding such as a ziplist, and invalid contents can crash
Redis later. Invalid contents are therefore generated only for plain encodings, which store each element separately.
"""

import functools
import struct

from dht.compare.request_family import Family

MANY = [b"w%d" % number for number in range(200)]


@functools.cache
def crc_of_byte(checksum):
    for _ in range(8):
        checksum = checksum >> 1 ^ (0x95AC9329AC4BC9B5 if checksum & 1 else 0)
    return checksum


def crc64(data):
    checksum = 0
    for byte in data:
        checksum = crc_of_byte(checksum & 0xFF ^ byte) ^ checksum >> 8
    return checksum


def length(number):
    return bytes([number]) if number < 64 else struct.pack(">H", 0x4000 | number)


def string(text):
    return length(len(text)) + text


def ziplist(words):
    entries, last = b"", b""
    for word in words:
        last = bytes([len(last)]) + string(word)
        entries += last
    return string(struct.pack("<IIH", len(entries) + 11, len(entries) - len(last) + 10, len(words)) + entries + b"\xff")


def stream(words):
    """Returns a stream of Redis 6 with the entries 1-0, 2-0 and so on."""
    elements = [len(words), 0, 1, b"field", 0]
    for index, word in enumerate(words):
        elements += [2, index, 0, word, 4]
    packed = [bytes([each]) if isinstance(each, int) else bytes([0x80 | len(each)]) + each for each in elements]
    block = b"".join(each + bytes([len(each)]) for each in packed)
    node = string(struct.pack(">QQ", 1, 0)) + string(struct.pack("<IH", len(block) + 7, len(packed)) + block + b"\xff")
    return b"\x0f\x01" + node + bytes([len(words), len(words), 0, 0])


def value(m):
    """Returns the start of a RESTORE payload: the RDB type byte, followed by the encoded value."""
    words = [b"w%d" % number for number in m.random.sample(range(1000), m.one(1, 2, 5, 20))]
    # The elements for a plain encoding. The list may be empty, have a duplicate, or be too long for a packed encoding.
    plain = m.one(words, words, words, [], words + words[:1], MANY)
    scores = [0, 1.5, -7, float("inf")] + [float("nan")] * m.chance(0.2)
    numbers = sorted(m.random.sample(range(-500, 500), len(words)))
    return m.one(
        lambda: b"\x00" + string(m.value()),
        lambda: b"\x00\xc1\x39\x30",
        lambda: b"\x00\xc3\x05\x0a\x00a\xe0\x00\x00",
        lambda: b"\x01" + length(len(plain)) + b"".join(map(string, plain)),
        lambda: b"\x02" + length(len(plain)) + b"".join(map(string, plain)),
        lambda: b"\x04" + length(len(words)) + b"".join(string(word) * 2 for word in words),
        lambda: (
            b"\x05" + length(len(plain)) + b"".join(string(word) + struct.pack("<d", m.one(*scores)) for word in plain)
        ),
        lambda: b"\x0b" + string(struct.pack(f"<II{len(numbers)}h", 2, len(numbers), *numbers)),
        lambda: b"\x0d" + ziplist([each for word in words for each in (word, b"value")]),
        lambda: b"\x0e\x02" + ziplist(words) * 2,
        lambda: stream(words),
        lambda: b"\x63\x00",
    )()


def payload(m):
    covered = value(m) + struct.pack("<H", m.one(*[9] * 12, 6, 99))
    whole = covered + struct.pack("<Q", crc64(covered))
    return m.one(*[whole] * 12, whole[:-1], b"\x01" + whole, covered + bytes(8), b"")


def restore(m):
    times = m.one([b"0"], [b"0"], [m.amount(1000)], [m.moment(1000), "ABSTTL"])
    # Avoid times near the largest 64-bit integer, because they overflow in Redis.
    if times[0].startswith(b"92233720368547"):
        times[0] = b"0"
    # Never set an idle time above 0, because the servers' replies to OBJECT IDLETIME are compared.
    options = m.some(
        "REPLACE", "REPLACE", lambda: ["IDLETIME", m.one(b"0", b"-1", b"x")], lambda: ["FREQ", m.integer()]
    )
    return [m.key(), times[0], payload(m), *times[1:], *options]


# `never_spoilt` keeps the generator from corrupting these requests at random. If a request lost its ABSTTL, a time in
# the past would be read as a relative time, and the key would expire a millisecond after it was restored.
FAMILY = Family({"restore": restore}, never_spoilt=["restore"])
