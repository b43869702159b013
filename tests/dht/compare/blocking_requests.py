"""Generates requests for the blocking commands, for test_redis.py.

These requests either return at once or time out quickly. The case in which another client wakes a blocked client is
covered by test_blocking.py.
"""

from dht.compare import sorted_set_requests
from dht.compare.data_requests import LISTS, initial_list
from dht.compare.request_family import Family

SHORT_TIMEOUTS = [b"0.001", b"1e-3", b"0.0001"]
INVALID_TIMEOUTS = [b"-1", b"abc", b"", b"nan", b"9223372036854775807", b"1e100", b"0.001 "]
SORTED_SETS = sorted_set_requests.COMMANDS


def timeout(m):
    return m.one(*(INVALID_TIMEOUTS if m.chance(0.15) else SHORT_TIMEOUTS))


def pop(m):
    return [*m.keys(), timeout(m)]


LIST_COMMANDS = {
    "blpop": pop,
    "brpop": pop,
    "blmove": lambda m: [*LISTS["lmove"](m), timeout(m)],
    "brpoplpush": lambda m: [m.key(), m.key(), timeout(m)],
    "blmpop": lambda m: [timeout(m), *LISTS["lmpop"](m)],
}
SORTED_SET_COMMANDS = {"bzpopmin": pop, "bzpopmax": pop, "bzmpop": lambda m: [timeout(m), *SORTED_SETS["zmpop"](m)]}


def is_comparable(request, version):
    """Returns false if the request could block for a long time.

    Some generated requests are corrupted on purpose, and may then have any word in the place of the timeout. Only the
    timeouts listed above are therefore accepted. Redis 7.0 does not detect a timeout that overflows, so it gets only
    the first four invalid timeouts.
    """
    if request.name not in LIST_COMMANDS | SORTED_SET_COMMANDS or len(request.words) < 2:
        return True
    invalid = INVALID_TIMEOUTS if version >= (7, 2) else INVALID_TIMEOUTS[:4]
    return request.words[1 if request.name.endswith("mpop") else -1] in SHORT_TIMEOUTS + invalid


LIST_FAMILY = Family(LIST_COMMANDS, create=lambda m, key: [initial_list(m, key)], is_comparable=is_comparable)
SORTED_SET_FAMILY = Family(
    SORTED_SET_COMMANDS,
    create=sorted_set_requests.create,
    allowed=[(list(SORTED_SET_COMMANDS), sorted_set_requests.same_scores, "scores, as for ZPOPMIN")],
)
