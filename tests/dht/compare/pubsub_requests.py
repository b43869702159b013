"""Requests of publish/subscribe for test_redis.py.

Only requests that get exactly one reply and create no subscription are generated here. test_pubsub.py covers the
other requests.
"""

from dht.compare.request_family import Family

UNSUBSCRIBING = ["unsubscribe", "punsubscribe", "sunsubscribe"]
SUBSCRIBING = ["subscribe", "psubscribe", "ssubscribe"]

FAMILY = Family(
    {
        "publish": lambda m: [m.key(), m.value()],
        "spublish": lambda m: [m.key(), m.value()],
        "pubsub": lambda _: [],
        "pubsub|channels": lambda m: m.one([], [m.key()]),
        "pubsub|shardchannels": lambda m: m.one([], [m.key()]),
        "pubsub|numsub": lambda m: m.keys(3),
        "pubsub|shardnumsub": lambda m: m.keys(3),
        "pubsub|numpat": lambda _: [],
        "pubsub|help": lambda _: [],
        **{name: lambda m: m.one([], [m.key()]) for name in UNSUBSCRIBING},
        # Only the arity of these commands is compared here.
        **{name: lambda _: [] for name in SUBSCRIBING},
        "monitor": lambda m: [m.value()],
    },
    never_spoilt=[*UNSUBSCRIBING, *SUBSCRIBING, "monitor"],
)
