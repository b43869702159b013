"""Generators of arguments for administrative commands, in the form that data_requests.py describes."""

WITHOUT_ARGUMENTS = """
    acl|cat acl|load acl|save acl|users acl|whoami
    asking bgrewriteaof client|getredir client|trackinginfo client|unpause cluster|info cluster|links
    cluster|myid cluster|myshardid cluster|nodes cluster|shards cluster|slots config|rewrite latency|doctor
    latency|latest memory|doctor memory|malloc-stats memory|purge memory|stats module|list readonly readwrite role
    discard exec multi unwatch
""".split()  # noqa: SIM905
CONTAINERS = ["acl", "client", "cluster", "config", "function", "latency", "memory", "module", "object", "slowlog"]
WITH_HELP = ["acl", "client", "cluster", "command", "config", "latency", "memory", "module", "object", "slowlog"]
# These commands must be sent exactly as generated below, so that they are refused or change nothing. With other
# arguments, they could pause the reference server or make it a replica.
EXACT = ["acl|setuser", "acl|log", "acl|list", "acl|genpass", "client|pause", "client|tracking", "replicaof", "slaveof"]
EXACT += ["lolwut", "migrate"]

ADMINISTRATION = {
    **{name: lambda m: [] for name in [*WITHOUT_ARGUMENTS, *CONTAINERS, *(f"{name}|help" for name in WITH_HELP)]},
    # These ACL requests change no user. test_acl.py covers the requests that do.
    "acl|deluser": lambda m: [m.one(b"nobody", b"default")],
    "acl|dryrun": lambda m: [m.one(b"nobody", b"default"), m.one("GET", "NOSUCH"), m.key()],
    "acl|genpass": lambda m: [m.one("0", "4097", "abc")],
    "acl|getuser": lambda m: [b"nobody"],
    "acl|list": lambda m: ["NOSUCH"],
    "acl|log": lambda m: [m.one("RESET", "0", "-1", "abc")],
    "acl|setuser": lambda m: [b"nobody", m.one("NOSUCH", "+NOSUCH", "#0", "(+get")],
    "watch": lambda m: m.keys(),
    "client|caching": lambda m: [m.one("YES", "NO")],
    "client|no-touch": lambda m: [m.one("ON", "OFF", "MAYBE")],
    "client|pause": lambda m: m.one(["abc"], ["-1"], ["0", "NOSUCH"], ["0"], ["0", "WRITE"]),
    "client|tracking": lambda m: [m.one("OFF", "MAYBE")],
    "client|unblock": lambda m: [m.one("99999999", "abc"), *m.one([], ["ERROR"], ["TIMEOUT"], ["NOSUCH"])],
    "client|maint_notifications": lambda m: m.one(["OFF"], ["ON", "moving-endpoint-type", "internal-ip"]),
    "cluster|countkeysinslot": lambda m: [m.integer()],
    "cluster|getkeysinslot": lambda m: [m.integer(), m.integer()],
    "cluster|keyslot": lambda m: [m.key()],
    "cluster|replicas": lambda m: ["nosuch"],
    "cluster|slaves": lambda m: ["nosuch"],
    "debug": lambda m: ["NOSUCH"],
    "function|flush": lambda m: m.some("ASYNC", "SYNC", "NOSUCH"),
    "function|list": lambda m: m.some("WITHCODE", "NOSUCH", lambda: ["LIBRARYNAME", b"*"]),
    "latency|graph": lambda m: [b"nosuch"],
    "latency|histogram": lambda m: [b"nosuch"],
    "latency|history": lambda m: [b"command"],
    "latency|reset": lambda m: m.one([], [b"command"]),
    "lolwut": lambda m: m.one([], ["VERSION", "1"]),
    # No such key exists, so nothing is sent. test_migrate.py covers the transfers.
    "migrate": lambda m: [b"127.0.0.1", b"0", b"nosuch", m.one("0", "abc"), b"1", *m.some("COPY", "REPLACE", "KEYS")],
    "object|refcount": lambda m: [m.key()],
    "replicaof": lambda m: m.one(["NO", "ONE"], ["NO"]),
    "slaveof": lambda m: m.one(["NO", "ONE"], ["NO"]),
}
