"""Requests of FCALL and FUNCTION for test_redis.py.

Redis lists libraries and functions in no particular order, so the requests load at most one library, which has one
function.
"""

from support.resp import Wire, decoded

from dht.compare.request_family import Family
from dht.compare.script_requests import keys_and_call

HEAD = b"#!lua name=lib\n"
CALLBACK = b"function(keys, args) return redis.call(unpack(args)) end"
WRITING = HEAD + b"redis.register_function('call', %s)" % CALLBACK
READING = HEAD + b"redis.register_function{function_name='call', callback=%s, description='text', flags={%s}}" % (
    CALLBACK,
    b"'allow-stale', 'no-writes'",
)
INVALID = [
    b"return 1",
    HEAD,
    HEAD + b"return (",
    HEAD + b"redis.call('ping')",
    b"#!nosuch name=x\n",
    b"#!lua name=a-b\n",
]
# The payload of FUNCTION DUMP without libraries.
EMPTY_PAYLOAD = b"\x0a\x00\x5d\x9b\x5c\x40\x0f\x7f\xa2\xda"


def call(m):
    return [m.one("call", "call", "call", "CALL", "nosuch"), *keys_and_call(m)]


COMMANDS = {
    "fcall": call,
    "fcall_ro": call,
    "function|delete": lambda m: [m.one("lib", "LIB")],
    "function|dump": lambda m: [],
    "function|help": lambda m: [],
    "function|kill": lambda m: [],
    "function|load": lambda m: [
        *m.some("REPLACE", "REPLACE", "NOSUCH"),
        m.one(WRITING, READING, m.random.choice(INVALID)),
    ],
    "function|restore": lambda m: [m.one(EMPTY_PAYLOAD, b"damaged"), *m.some("APPEND", "REPLACE", "FLUSH", "NOSUCH")],
    "function|stats": lambda m: [],
    # YES and SYNC would start the debugger of Redis.
    "script|debug": lambda m: [m.one("NO", "NOSUCH")],
}


def same_libraries(theirs, ours, asked):
    with Wire(asked.redis.socket.getpeername()) as wire:
        wire.ask("FUNCTION", "RESTORE", ours, "FLUSH")
        return decoded(wire.ask("FUNCTION", "DUMP")) == theirs


def is_refused_in_pipeline(theirs, _ours, _asked):
    return theirs == b"ERR SCRIPT DEBUG must be called outside a pipeline"


FAMILY = Family(
    COMMANDS,
    alone=["function|dump"],
    never_spoilt=["script|debug"],
    preceded_by={
        "fcall": ["function|load", b"REPLACE", WRITING],
        "fcall_ro": ["function|load", b"REPLACE", READING],
    },
    # Redis 7.0 has different error messages, so compare only with servers that have WAITAOF (7.2 or later).
    forms=dict.fromkeys(COMMANDS, "waitaof"),
    allowed=[
        (
            ["function|dump"],
            same_libraries,
            "another encoding; Redis must restore the same libraries from both payloads",
        ),
        (["script|debug"], is_refused_in_pipeline, "there is no debugger that a pipeline could disturb"),
    ],
)
