"""Compares the command table of `dht` with that of a reference server, as `COMMAND INFO` reports them."""

from support.resp import decoded, elements

PARTS = ["name", "arity", "flags", "first key", "last key", "key step", "ACL categories", "tips", "key specifications"]
CHANGED_AFTER_7_0 = {"cluster|shards", "cluster|slots", "command|getkeys", "command|getkeysandflags", "wait"}
CHANGED_AFTER_7_0 |= {"sinterstore", "zrank", "zrevrank"}
# MIGRATE blocks its client in dht and is hidden from monitors, so it has other flags. It also has one key specification instead of two.
DIFFERENT = {"migrate": ["flags", "ACL categories", "key specifications"]}


def listed(wire):
    """Returns the names of all commands and subcommands of a server."""
    return {name.decode() for name in decoded(wire.ask("COMMAND", "LIST"))}


def differences(theirs, ours, names, version):
    """Yields a line for each part of a command's description that differs, in RESP2 or in RESP3."""
    for protocol in (2, 3):
        for wire in (theirs, ours):
            wire.ask("HELLO", protocol)
        for name in sorted(names - CHANGED_AFTER_7_0 if version < (7, 4) else names):
            expected, found = (description(wire, name) for wire in (theirs, ours))
            for part in expected:
                if expected[part] != found[part] and part not in DIFFERENT.get(name, []):
                    yield f"{name}, {part}, RESP{protocol}: expected {expected[part]!r}, found {found[part]!r}"


def description(wire, name):
    """Returns a command's COMMAND INFO entry, as a dictionary from the names in PARTS to the encoded bytes.

    Subcommands are left out, because they are compared under their own names.
    """
    [entry] = elements(wire.ask("COMMAND", "INFO", name))
    parts = dict(zip(PARTS, elements(entry)))
    del parts["tips"]  # dht does not report tips.
    specifications = parts["key specifications"]
    parts["key specifications"] = [specifications[:1], *map(without_notes, elements(specifications))]
    return parts


def without_notes(specification):
    """Removes the notes, which are prose for human readers."""
    items = elements(specification)
    return specification[:1] + b"".join(items[2:] if decoded(items[0]) == b"notes" else items)
