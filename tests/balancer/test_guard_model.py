"""Generates routes, guards, fallbacks and paths, and checks that no file or script answers without its guards.

The model knows nothing of how a request finds its file. Each response names the file that has answered, and the guards of a file are
those of the first routes that match its own path. Files are replaced while they are in the cache.
"""

import collections
import json
import random
import re
import sys

import pytest
from support.seeds import selected_seeds

from balancer.routed import Echo, origin
from balancer.scripts import FILES, LINKED, LOGIN, serving_scripts

REQUESTS_PER_SEED = 50
SEEDS_PER_BALANCER = 50
OFF = {"allow": "all", "deny": [], "basic-auth-file": "", "forward-auth": "", "rate-limit": "off", "internal": False}
STYLES = {"pattern": r"\.css$"}
FOR_FILES = [STYLES, {"path": "/assets"}, {"pattern": "^/assets/"}]
GUARDED = [
    *({"path": path} for path in ["/admin", "/uploads", "=/index.php", "=/tool.php", "=/admin/index.html"]),
    *({"pattern": pattern} for pattern in [r"\.php$", r"\.html$", r"\.gz$", r"^/admin/.*\.php$", "/index"]),
]
STATIC = {"path": "/uploads", "files": "site"}
DETOURS = [
    STATIC,
    {**STYLES, "response-header": "Cache-Control: max-age=60"},
    {**STYLES, "response-header": "Cache-Control: max-age=60", "fallback": "none"},
    {"pattern": r"\.php(/|$)", "response-timeout": "90s"},
    {"path": "/alias", "strip-path": True},
    {"path": "/alias", "strip-path": True, "files": "site"},
    {"pattern": "^/alias(/.*)", "rewrite": "$1"},
    {"pattern": "^/alias/(.*)", "rewrite": "/admin/$1"},
    {"path": "/alias", "rewrite": "/tool.php{path}"},
    {"path": "/alias", "rewrite": "/uploads/"},
    {"path": "/alias", "fallback": "/admin/tool.php"},
    {"path": "/assets", "fallback": ["{path}.html", "{path}.css", "none"]},
    {"path": "/alias", "strip-path": True, "fallback": ["/admin{path}.html", "/uploads{path}.php", "/index.html"]},
    {"path": "/admin", "index": "site.css"},
]


class Service(Echo):
    def do_GET(self):
        self.send(200 if self.headers["Cookie"] else 401, b"", {})


def matches(route, path):
    prefix = route.get("path", "")
    has_path = path == prefix[1:] if prefix.startswith("=") else f"{path}/".startswith(f"{prefix}/")
    return has_path and re.search(route.get("pattern", ""), path)


class Application:
    def __init__(self, seed, guards):
        self.rng = rng = random.Random(seed)
        self.name = f"seed{seed}"
        self.prefix = rng.choice(["", "", "/shop"])
        kinds = rng.sample(list(guards), 2)
        self.own = {
            "fallback": [
                *rng.sample(["{path}.html", "{path}.php", "/admin{path}.css"], rng.randint(0, 2)),
                rng.choice(["/index.php", "/index.php", "/index.html", "/admin/index.html", "none"]),
            ],
            "link-targets": "shared",
            "index": rng.choice(["index.php", "index.html"]),
            **{kind: guards[kind] for kind in kinds if rng.random() < 0.25 and kind != "internal"},
        }
        self.routes = rng.sample(DETOURS, 3) + [STATIC] * rng.randint(0, 1)
        for conditions, values, count in [(GUARDED, guards, rng.randint(1, 3)), (FOR_FILES, OFF, rng.randint(0, 2))]:
            self.routes += [{**rng.choice(conditions), kind: values[kind]} for kind in rng.choices(kinds, k=count)]
        rng.shuffle(self.routes)

    def config(self):
        lines = [f"[app.{self.name}]", "FASTCGI", 'files = "site"', f'host = "{self.name}"']
        lines += [f'path = "{self.prefix}/"', "strip-path = true"]
        for table in [self.own, *self.routes]:
            lines += [] if table is self.own else [f"[[app.{self.name}.route]]"]
            for key, value in table.items():
                is_rooted = key == "path" or (key == "pattern" and value.startswith("^"))
                lines.append(f"{key} = {json.dumps(value.replace('/', f'{self.prefix}/', 1) if is_rooted else value)}")
        return "\n".join(lines) + "\n"

    def guards_of(self, file):
        tables = [table for table in [*self.routes, self.own, OFF] if matches(table, file)]
        return {kind for kind, off in OFF.items() if next(table[kind] for table in tables if kind in table) != off}

    def random_path(self):
        parts = [
            ["", "", "/alias"],
            ["", "", "/admin", "/assets", "/uploads", "/to-admin", "/to-uploads", "/%61dmin", "/assets/..", "/"],
            [
                "/",
                "/",
                "/missing",
                "/index.php",
                "/tool.php",
                "/tool.ph%70",
                "/index.html",
                "/index.html.gz",
                "/site.css",
                "/linked.css",
                "/index",
                "/site",
            ],
            ["", "", "", "", "/", "/x.css", ".css", "/x.php"],
        ]
        return self.prefix + "".join(map(self.rng.choice, parts))


def check_request(site, app, number, seen):
    """Each request has its own client address, and so its own token buckets."""
    passes = {kind for kind in OFF if kind == "rate-limit" or app.rng.random() < 0.4}
    source = f"127.{int('allow' in passes)}.{int('deny' in passes)}.{number + 1}"
    headers = {"Host": app.name, "Accept-Encoding": app.rng.choice(["gzip", "identity"])}
    headers |= LOGIN if "basic-auth-file" in passes else {}
    headers |= {"Cookie": "session=1"} if "forward-auth" in passes else {}
    path, method = app.random_path(), app.rng.choice(["GET", "GET", "GET", "POST"])
    if "internal" in passes:
        path, headers["X-Send"] = f"{app.prefix}/send.php", f"<{path}>"
    response = site.get(path, headers, method=method, source=source)
    context = f"{method} {path} {headers} passes {passes}, and got {response.status} {response.body}\n{app.config()}"
    seen[response.status] += 1
    if response.status != 200:
        lacking = {kind for table in [app.own, *app.routes] for kind in OFF.keys() - passes if kind in table}
        assert response.status in ({301, 307, 308, 400, 404, 405} | ({401, 403} if lacking else set())), context
        return
    file = response.body.decode().partition(" ")[0]
    assert file in FILES + LINKED, context
    if not file.endswith(".php"):
        path_on_disk = (site.folder / f"site{file}").resolve()
        assert response.body == path_on_disk.read_bytes(), context
        if number % 8 == 0:
            site.replace(path_on_disk, f"{file} {seen[200]:9}", is_in_place=number % 16 == 0)
    guards = app.guards_of(file) | app.guards_of(file.removesuffix(".gz"))
    assert guards <= passes, context
    seen.update(guards)
    if "rate-limit" in guards:
        assert site.get(path, headers, method=method, source=source).status == 429, context
    if file.endswith(".php"):
        assert not (STATIC in app.routes and matches(STATIC, file)), context
        assert response.headers["Cache-Control"] == "private", context


@pytest.fixture
def guards():
    with origin(Service) as service:
        yield {
            "allow": "127.1.0.0/16",
            "deny": ["127.0.0.0/24", "127.1.0.0/24"],
            "basic-auth-file": "users",
            "forward-auth": f"http://{service.address}/",
            "rate-limit": "1/d",
            "internal": True,
        }


def test_no_file_or_script_answers_without_its_guards(guards, full):
    seeds = selected_seeds(2000 if full else SEEDS_PER_BALANCER)
    seen = collections.Counter()
    for start in range(0, len(seeds), SEEDS_PER_BALANCER):
        apps = [Application(seed, guards) for seed in seeds[start : start + SEEDS_PER_BALANCER]]
        with serving_scripts("".join(app.config() for app in apps)) as site:
            for app in apps:
                for number in range(REQUESTS_PER_SEED):
                    check_request(site, app, number, seen)
            seen += {"cache": site.balancer.metric("balancer_file_cache_hits_total")}
    assert len(seeds) < SEEDS_PER_BALANCER or seen.keys() >= {*OFF, "cache", 200, 307, 401, 403, 404}, (
        f"never exercised: {seen}"
    )


def test_no_file_of_another_version_answers_without_its_guards(guards, full):
    """The applications start while `current` leads to the site, and then it becomes an empty directory."""
    apps = [Application(seed, guards) for seed in selected_seeds(40 if full else 5)]
    replica = f'replica-command = "{sys.executable} -S listen.py"\nreplica-protocol = "fastcgi"\nreplicas = 1'
    config = "".join(f'{app.config()}[[app.{app.name}.route]]\npattern = "/"\n' for app in apps)
    config = config.replace('"site"', '"current"').replace("route]]", "route]]\nsearch-versions = true")
    seen = collections.Counter()
    with serving_scripts(config.replace("FASTCGI", f'{replica}\nreplica-directory = "current"')) as site:
        (site.folder / "current").unlink()
        (site.folder / "current").mkdir()
        for app in apps:
            for number in range(3 * REQUESTS_PER_SEED):
                check_request(site, app, number, seen)
    assert len(apps) < 5 or seen[200], f"never exercised: {seen}"
