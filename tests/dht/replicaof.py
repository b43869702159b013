"""Helpers for the tests in which dht follows a Redis server, or Redis follows dht."""

from support.resp import Error, Wire
from support.waiting import until

from dht.cluster.replicas import ask
from dht.contents import READ, ask_all, comparable, read_hashes

Address = tuple[str, int]


def info(address: Address, section: str = "replication") -> dict[str, str]:
    lines = ask(address, "INFO", section).decode().splitlines()
    return dict(line.split(":", 1) for line in lines if ":" in line)


def catch_up(replica: Address, primary: Address) -> None:
    """Waits until the replica has applied everything that the primary has executed so far."""
    offset = int(info(primary)["master_repl_offset"])

    def has_caught_up() -> bool:
        state = info(replica)
        assert state.get("replicaof_stopped") != "1", state["replicaof_error"]
        is_up = state.get("master_link_status") == "up" and state.get("master_port") == str(primary[1])
        return is_up and int(state["slave_repl_offset"]) >= offset

    until(has_caught_up, "the replica to catch up")


def await_same_offset(replica: Address, primary: Address) -> None:
    """Waits as the manual's cut-over does, until the replica has all writes of a primary that is idle or paused."""

    def is_same() -> bool:
        theirs, ours = info(primary), info(replica)
        fields = ["master_replid", "master_repl_offset"]
        return ours["master_link_status"] == "up" and all(ours[name] == theirs.get(name) for name in fields)

    until(is_same, "equal offsets")


def follow(replica: Address, primary: Address) -> None:
    assert ask(replica, "REPLICAOF", *primary) == b"OK"
    catch_up(replica, primary)


def await_error(replica: Address, text: str) -> None:
    until(lambda: text in info(replica).get("replicaof_error", ""), f"the error {text!r}")


def contents(address: Address, is_old: bool) -> dict:
    """Returns all keys and function libraries of a server.

    Set `is_old` for a comparison with Redis 6, which has neither libraries nor PEXPIRETIME. The result then omits the
    libraries, and only records whether each key has an expiry.
    """
    found: dict = {}
    with Wire(address) as wire:
        for database in info(address, "keyspace"):
            for key in ask_all(wire, [["SELECT", database[2:]], ["KEYS", "*"]])[1]:
                kind, expiry = ask_all(wire, [["TYPE", key], ["PTTL" if is_old else "PEXPIRETIME", key]])
                if kind in READ:
                    command, *arguments = READ[kind]
                    value = comparable(wire, kind, key, ask_all(wire, [[command, key, *arguments]])[0])
                else:
                    value = list(read_hashes(wire, [key]))
                found[database, key] = kind, expiry >= 0 if is_old else expiry, value
        if not is_old:
            found["libraries"] = sorted(each[-1] for each in ask_all(wire, [["FUNCTION", "LIST", "WITHCODE"]])[0])
    return found


def check_equal(replica: Address, primary: Address, witness: Address | None = None) -> None:
    """Checks that the dht at `replica` has the same contents as the Redis at `primary`.

    `witness` is a Redis replica of the same primary. Redis does not replicate every detail, so a key that differs from
    the primary is accepted if it matches the witness.
    """
    is_old = isinstance(ask(primary, "PEXPIRETIME", "key"), Error)
    theirs = contents(primary, is_old)
    catch_up(replica, primary)
    ours = contents(replica, is_old)
    keys = [key for key in ours | theirs if ours.get(key) != theirs.get(key)]
    if keys and witness:
        catch_up(witness, primary)
        theirs = contents(witness, is_old)
    for key in keys:
        assert ours.get(key) == theirs.get(key), f"{key} in dht and in Redis:\n{ours.get(key)}\n{theirs.get(key)}"
