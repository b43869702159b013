"""Names the public items that may change; see "The API boundary" in ARCHITECTURE.md."""

import re

# Our tools, the internal libraries of the programs, and packages without an API. Items that other crates re-export still count.
INTERNAL_CRATES = re.compile(r"xtask|cli|cli_testing|dht_data|ringwise_\w+|released_\w+|workspace_features\w*")
SERVICES = ("balancer", "dht", "faas", "scheduler", "waves")
# What the cores of a service send each other may change, because no other program can send or receive it.
MESSAGE_TYPES = ("Message", "ArchivedMessage", "MessageResolver")


def is_internal(path: str) -> bool:
    parts = path.split("::")
    return bool(INTERNAL_CRATES.fullmatch(parts[0])) or (parts[0] in SERVICES and parts[-1] in MESSAGE_TYPES)
