"""Requests of the geo commands for test_redis.py."""

from dht.compare.request_family import Family

# Members are scattered around these points. Some points lie at the edges of the geohash grid, where neighbouring cells
# wrap around.
REGIONS = [(13.4, 38.1), (0, 0), (179.9, -20), (-179.9, 70), (100, 84), (-60, -84)]
EDGES = [(b"180", b"85.05112878"), (b"-180", b"-85.05112878"), (b"180.001", b"0"), (b"0", b"-86"), (b"inf", b"0")]
UNITS = {"M": 1, "KM": 1000, "FT": 0.3048, "MI": 1609.34}
# With COUNT, Redis sorts members at equal distances in no defined order. The members of this key therefore have random
# positions, which avoids equal distances.
PLACES = b"places"


def region(m):
    return m.random.choice(REGIONS[:2] if m.chance(0.6) else REGIONS)


def random_position(m, centre):
    spread = m.one(0.01, 1, 1, 30)
    longitude, latitude = (degrees + m.random.uniform(-spread, spread) for degrees in centre)
    return [b"%.7f" % ((longitude + 180) % 360 - 180), b"%.7f" % (85 - abs(85 - (abs(latitude + 85) - 85)))]


def position(m):
    if m.chance(0.12):
        return list(m.one(*EDGES, (m.float(), m.float()), (b"1", b"1")))
    return random_position(m, region(m))


def member(m):
    return m.value() if m.chance(0.05) else b"m%d" % m.random.randrange(m.one(3, 3, 12))


def members(m):
    return [m.key(), *(member(m) for _ in range(m.random.randint(0, 4)))]


def create(m, key):
    def geoadd(key, count):
        centre = region(m)
        return [b"GEOADD", key, *(word for n in range(count) for word in [*random_position(m, centre), b"m%d" % n])]

    return [geoadd(key, m.one(1, 5, 20, 200)), geoadd(PLACES, m.one(5, 40))]


def geoadd(m):
    options = m.some("NX", "XX", "CH", "CH")
    return [m.key(), *options, *(word for _ in range(m.random.randint(1, 4)) for word in [*position(m), member(m)])]


def lengths(m, count):
    """Returns lengths followed by their unit."""
    unit = m.random.choice(list(UNITS))
    usual = [b"%.3f" % (10 ** m.random.uniform(2, 7.7) / UNITS[unit]) for _ in range(count)]
    return [*(m.one(b"0", b"-1", m.float()) if m.chance(0.08) else length for length in usual), unit]


def options(m, with_share, *more):
    groups = [["ASC"], ["DESC"], ["COUNT", m.one(b"1", b"3", b"50", m.integer())], ["COUNT", b"2", "ANY"], *more]
    chosen = [group for group in groups if m.chance(0.25)] + [["ANY"]] * m.chance(0.03)
    return chosen + [[name] for name in ("WITHDIST", "WITHHASH", "WITHCOORD") if m.chance(with_share)]


def source(m, groups):
    return PLACES if any(group[0] == "COUNT" for group in groups) else m.key()


def shuffled(m, groups):
    return [word for group in m.random.sample(groups, len(groups)) for word in group]


def georadius(centre, store_share):
    def words(m):
        stores = [[name, m.key()] for name in ("STORE", "STOREDIST") if m.chance(store_share)]
        groups = options(m, 0.03 if stores else 0.4) + stores
        return [source(m, groups), *centre(m), *lengths(m, 1), *shuffled(m, groups)]

    return words


def geosearch(m, with_share, *more):
    centres = [["FROMMEMBER", member(m)], ["FROMLONLAT", *position(m)]]
    shapes = [["BYRADIUS", *lengths(m, 1)], ["BYBOX", *lengths(m, 2)]]
    groups = options(m, with_share, *more)
    for choices in (centres, shapes):
        groups += m.random.sample(choices, m.one(0, 2, *[1] * 20))
    return [source(m, groups), *shuffled(m, groups)]


def is_comparable(request, version):
    names = [word.lower() for word in request.words[:3]]
    if request.name.startswith("command|getkeys") and names[2:] and names[2].startswith(b"georadius"):
        # For COMMAND GETKEYS, Redis reports the key that follows the first STORE, even if that STORE is the argument of
        # another option. The command itself writes to the key that follows the last STORE.
        return len([word for word in request.words if word.upper().startswith(b"STORE")]) < 2
    if not request.name.startswith("geo"):
        return True
    if PLACES in request.words[1:2] and request.name == "geosearchstore":
        return False
    # Redis 7.0 computes some distances differently, which shows in the scores that STOREDIST writes.
    return version >= (7, 2) or b"STOREDIST" not in map(bytes.upper, request.words)


FAMILY = Family(
    {
        "geoadd": geoadd,
        "geopos": members,
        "geohash": members,
        "geodist": lambda m: [m.key(), member(m), member(m), *m.one([], *([unit] for unit in UNITS))],
        "georadius": georadius(position, 0.2),
        "georadius_ro": georadius(position, 0.02),
        "georadiusbymember": georadius(lambda m: [member(m)], 0.2),
        "georadiusbymember_ro": georadius(lambda m: [member(m)], 0.02),
        "geosearch": lambda m: geosearch(m, 0.4),
        "geosearchstore": lambda m: [m.key(), *geosearch(m, 0.03, ["STOREDIST"])],
    },
    create=create,
    is_comparable=is_comparable,
)
