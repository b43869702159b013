"""Changes the key of a replicated cluster one node at a time, by the procedure in the manual."""

import os
from pathlib import Path

from support.programs import DHT
from support.timeouts import QUICK_ELECTIONS, STABLE_ELECTIONS
from support.waiting import until

from dht.cluster.replicas import FIRST_THREE, Cluster, ask
from dht.cluster.rolling import lead, resume, under_load
from dht.cluster.shards import ShardedCluster

OTHER_KEY = "different cluster key"


def rounds(cluster: Cluster) -> list[tuple[Path, Path | None]]:
    """Creates a new key, and returns the `--key-file` and the `--accept-key-file` of each round."""
    new = cluster.secret("new-key", os.urandom(32).hex())
    return [(cluster.key, new), (new, cluster.key), (new, None)]


def set_keys(cluster: Cluster, node: int, own: Path, accepted: Path | None) -> None:
    command = [word for word in cluster.commands[node][1:] if not str(word).startswith("--accept-key-file=")]
    command[command.index("--key-file") + 1] = own
    cluster.commands[node] = [DHT, *command, *([f"--accept-key-file={accepted}"] if accepted else [])]


def assert_no_link_was_refused(cluster: Cluster) -> None:
    for node in cluster.members:
        log = cluster.log(node).read_text()
        assert OTHER_KEY not in log and "was refused" not in log, f"node {node} has refused a link"


def test_three_nodes_serve_while_their_key_is_changed(earlier_dht):
    with Cluster(earlier_dht, "--tls-links", "required", *QUICK_ELECTIONS) as cluster:
        cluster.form()
        cluster.program = DHT
        with under_load(cluster):
            for own, accepted in rounds(cluster):
                for node in FIRST_THREE:
                    cluster.stop(node)
                    set_keys(cluster, node, own, accepted)
                    resume(cluster, node)
                    # Requests have been forwarded from this node to the others. Now test the opposite direction.
                    if node == 1:
                        lead(cluster, node)
        assert_no_link_was_refused(cluster)

        # A node with the old key is refused, even if it accepts the new one.
        set_keys(cluster, 2, cluster.key, own)
        cluster.start(1)
        cluster.start(2)
        cluster.await_log(1, OTHER_KEY)


def test_shards_forward_requests_while_their_key_is_changed():
    with ShardedCluster(DHT, *STABLE_ELECTIONS) as cluster:
        cluster.launch(1, "a")
        cluster.launch(2, "b")
        cluster.move(1, "REBALANCE")
        count = 0
        for own, accepted in rounds(cluster):
            for node in cluster.members:
                cluster.stop(node)
                set_keys(cluster, node, own, accepted)
                cluster.start(node)
                cluster.await_agreement()
                # The slots of these keys are in different halves of the range.
                for at in cluster.addresses.values():
                    count += 1
                    for key in ("foo", "bar"):
                        until(lambda at=at, key=key, count=count: ask(at, "SET", key, count) == b"OK", f"SET {key}")
                        assert cluster.ask(node, "GET", key) == b"%d" % count
        assert_no_link_was_refused(cluster)


def test_unusable_key_files_are_refused():
    with Cluster(DHT) as cluster:
        (cluster.folder / "short").write_text("short")
        for options, reason in [
            ("--accept-key-file key", "needs --key-file"),
            ("--key-file key --accept-key-file short", "--accept-key-file short: it is too short"),
            ("--key-file key --accept-key-file missing", "--accept-key-file missing: No such file"),
            ("--key-file missing --accept-key-file key", "--key-file missing: No such file"),
        ]:
            ended = cluster.run("serve", "--port", 0, "--data", "data", *options.split(), status=2)
            assert reason in ended.stderr.decode()
