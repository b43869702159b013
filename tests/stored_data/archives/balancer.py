"""The state directory of the balancer."""

import os

from support.programs import BALANCER, PROGRAMS
from support.waiting import until

from stored_data.programs import ask, run, serving

BALANCER_FILE = """port = 0
admin-port = 0
state-directory = "state"
replicas = 1

[app.shop]
replica-command = "sh -c 'echo release $RELEASE; exec balancer replica --port $PORT'"
replica-directory = "/"
replica-env-file = "shop.env"
"""


def balancer(folder):
    """Runs the balancer of `folder/balancer.toml`. The command of its replicas finds `balancer` through PATH."""
    path = f"PATH={PROGRAMS}:{os.environ['PATH']}"
    return serving("env", path, "balancer", "serve", "--config", "balancer.toml", cwd=folder)


def deployment(admin):
    """Returns the parts of the balancer's report on the application `shop` that come from the state directory."""
    report = ask(admin, "/apps/shop")
    versions = [[each[key] for key in ("version", "runs", "created_at")] for each in report["versions"]]
    return {"versions": versions} | {key: report[key] for key in ("version", "previous", "canary", "scale")}


def write(folder):
    """Leaves an earlier version, an active version, a canary, a changed scale, and the output of all three versions."""
    (folder / "balancer.toml").write_text(BALANCER_FILE)
    (folder / "shop.env").write_text("RELEASE=one\n")
    with balancer(folder) as ready:
        command = lambda *words: run(BALANCER, *words, "--admin", ready["admin"])
        until(lambda: "release one" in command("logs", "shop"), "the first version")
        for release, options in [("two", []), ("three", ["--canary", "10%"])]:
            (folder / "shop.env").write_text(f"RELEASE={release}\n")
            command("deploy", "shop", *options)
        command("scale", "shop", "2")
        facts = {"shop": deployment(ready["admin"]), "output": command("logs", "shop").splitlines()}
    return facts | {"earlier": {"version": 1, "prints": "release one"}}


def read(where, facts):
    with balancer(where) as ready:
        command = lambda *words: run(BALANCER, *words, "--admin", ready["admin"])
        found = deployment(ready["admin"])
        wrong = [key for key, value in facts["shop"].items() if found[key] != value]
        if command("logs", "shop").splitlines()[: len(facts["output"])] != facts["output"]:
            wrong.append("output")
        # Only the state directory still has the environment of the earlier version.
        count = lambda: command("logs", "shop").count(facts["earlier"]["prints"])
        before = count()
        command("rollback", "shop", "--to", str(facts["earlier"]["version"]))
        until(lambda: count() > before, "the output of the earlier version")
        return wrong


ARCHIVES = {"balancer": (write, read)}
