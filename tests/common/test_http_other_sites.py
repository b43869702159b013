"""Tests in Chromium that cross-site requests and DNS rebinding cannot change the state of any program.

Each test opens a page of another site, evil.test, whose name resolves to this machine. That page tries every
state-changing route of every program that has web pages. It sends each request both to evil.test and to the program's
IP address. Nothing may change. The programs' own pages must load without console errors, and their requests must
succeed.

The routes are read from the tables in the programs' sources, so new routes are covered automatically.
"""

import base64
import json
import pickle
import re
import urllib.error
import urllib.request

import pytest
from support.browser import Browser
from support.ports import addresses
from support.programs import ROOT
from support.timeouts import STABLE_HEALTH, STABLE_LEASES, WAIT_SECONDS_MAX
from support.waiting import until

from common.serving import serving

ROUTE = re.compile(r'Route::(?:new\()?(?:Method::)?(\w+)[(,]\s*"([^"]+)"[^)]*\)(\.read_only\(\))?')

# Sends each [method, address, body] with fetch, as an image or as a WebSocket. Returns the statuses that the page can
# see.
ATTACK = """(async (asked) => {
  const ended = (thing, ...names) => new Promise((done) => names.forEach((name) => (thing[name] = () => done(name))));
  const ask = async ([method, address, body]) => {
    if (method === "SOCKET") return ended(new WebSocket(address.replace("http", "ws")), "onopen", "onerror");
    const image = new Image();
    const shown = method === "GET" ? ended(image, "onload", "onerror") : null;
    if (shown) image.src = address;
    const mode = method === "DELETE" || address.startsWith(location.origin) ? "cors" : "no-cors";
    const answer = await fetch(address, { method, mode, body: method === "GET" ? undefined : body }).catch(() => null);
    await shown;
    return answer && answer.status;
  };
  const found = [];
  for (const each of asked) found.push(await ask(each));
  return found;
})(%s)"""


def changing(source):
    """Returns the method and path of every route in `source` that is not marked read-only."""
    found = []
    for method, path, is_read_only in ROUTE.findall((ROOT / "systems" / source).read_text()):
        if not is_read_only:
            # If the route's method is a variable, try GET and POST, which browsers send without a preflight.
            found += [(each, path) for each in (["GET", "POST"] if method == "method" else [method.upper()])]
    assert found, f"no routes in {source}"
    return found


@pytest.fixture(scope="module")
def browser():
    with Browser("--host-resolver-rules=MAP evil.test 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1") as browser:
        yield browser


def ask(at, path, method="GET", value=None):
    """Sends a request from outside the browser.

    Returns the parsed body if the request succeeds and the body is JSON. Otherwise, returns the status.
    """
    body = None if value is None else json.dumps(value).encode()
    fields = {"Content-Type": "application/json"}
    request = urllib.request.Request(f"http://{at}{path}", body, fields, method=method)
    try:
        with urllib.request.urlopen(request, timeout=WAIT_SECONDS_MAX) as answer:
            text = answer.read()
    except urllib.error.HTTPError as refused:
        return refused.code
    try:
        return json.loads(text)
    except ValueError:
        return 200


def pickled(value):
    return base64.b64encode(pickle.dumps(value)).decode()


def withstands(browser, at, routes, state, own, body="{}"):
    """Checks that no cross-site request to `at` changes `state()`, but that the same-origin request `own` does."""
    before = state()
    port = at.rsplit(":", 1)[1]
    theirs = f"http://evil.test:{port}"
    browser.ask("Page.navigate", url=f"{theirs}/")
    browser.until(f"location.origin === '{theirs}' && document.readyState === 'complete'", "the page of another site")
    tried = [[method, host + path, body] for host in (theirs, f"http://{at}") for method, path in routes]
    seen = browser.value(ATTACK % json.dumps(tried))
    assert set(seen[: len(routes)]) <= {421, "onerror"}, list(zip(tried, seen, strict=True))
    assert "onopen" not in seen, list(zip(tried, seen, strict=True))
    assert state() == before, f"{before} became {state()}"
    shows(browser, f"http://{at}/")
    # Send the same-origin request only once, because some routes toggle their state.
    options = {"method": own[0]} if own[0] == "GET" else {"method": own[0], "body": body}
    browser.value(f"fetch({json.dumps(own[1])}, {json.dumps(options)}).then((answer) => answer.status)")
    until(lambda: state() != before, f"the same-origin request {own} to have an effect")


def shows(browser, page):
    """Checks that one of our pages loads without errors."""
    # The previous page may still report errors, for example if its server has stopped.
    browser.ask("Page.navigate", url="about:blank")
    browser.until("location.href === 'about:blank'", "an empty page")
    browser.wrong.clear()
    browser.ask("Page.navigate", url=page)
    browser.until(f"location.href === '{page}' && document.readyState === 'complete'", page)
    assert browser.value("document.styleSheets.length") != 0 or not browser.value("document.title"), page
    # Browsers request /favicon.ico even for responses that are not HTML pages and so declare no icon.
    wrong = [each for each in browser.wrong if "/favicon.ico" not in json.dumps(each)]
    assert wrong == [], (page, wrong)


def test_dht_accepts_another_site_that_is_named_with_host_name(browser):
    with serving("dht", "serve", "--port", "0", "--host-name", "evil.test") as keys:
        shows(browser, f"http://{keys['metrics']}/")
        shows(browser, f"http://evil.test:{keys['metrics'].rsplit(':', 1)[1]}/")


def test_no_other_site_changes_anything_in_scheduler(browser):
    with serving("scheduler", "up", "--port", "0", "--workers", "1", "--drain-timeout", "1s", *STABLE_LEASES) as keys:
        client, node = keys["client"], "{}:{}".format(*addresses(keys["nodes"])[0])
        job = ask(client, "/api/v1/jobs", "POST", {"program": "import time; time.sleep(600)", "timeout_s": 600})["id"]

        def wait_for_leader():
            until(lambda: ask(node, "/healthz") != 503, "a leader")

        def state():
            jobs = ask(client, "/api/v1/jobs")["jobs"]
            ended = [each["id"] for each in jobs if each["state"] in ("cancelled", "finished", "failed")]
            # A running node returns 200, or 503 during an election. A stopped node returns 418.
            return len(jobs), ended, ask(node, "/healthz") in (200, 503)

        def named(path, name):
            act = {"{id}": name, "{act}": "cancel", "{rest..}": "v1/jobs"}
            return re.sub(r"\{.*?\}", lambda part: act[part[0]], path)

        body = json.dumps({"program": "print(1)"})
        routes = [(method, named(path, job)) for method, path in changing("scheduler/src/api.rs")]
        wait_for_leader()
        withstands(browser, node, routes, state, ("GET", "/stop"), body)
        ask(node, "/stop")
        wait_for_leader()
        routes = [
            (method, named(path, "node-1" if path.startswith("/nodes") else job))
            for method, path in changing("scheduler/src/client/service/requests.rs")
        ]
        withstands(browser, client, routes, state, ("POST", "/api/v1/jobs"), body)
        for page in (f"http://{client}/logging", f"http://{node}/", f"http://{keys['log']}/"):
            shows(browser, page)


def test_no_other_site_changes_anything_in_faas(browser):
    with serving("faas", "serve", "--port", "0", "--mode", "push", "--store", "memory") as keys:
        at = keys["http"]
        function = {"name": "length", "payload": pickled(len)}
        made = ask(at, "/register_function", "POST", function)["function_id"]
        task = ask(at, "/execute_function", "POST", {"function_id": made, "payload": pickled(((), {}))})["task_id"]
        state = lambda: (ask(at, "/functions"), ask(at, "/tasks"), ask(at, f"/status/{task}"))
        routes = [(method, path.replace("{id}", task)) for method, path in changing("faas/src/api/routes.rs")]
        withstands(browser, at, routes, state, ("DELETE", f"/task/{task}"), json.dumps(function))
        shows(browser, f"http://{at}/ui")


def test_no_other_site_changes_anything_in_waves(browser):
    with serving("waves", "up", "--port", "0", "--balancer", "none") as keys:
        at = keys["http"]
        one, other = (port for _, port in addresses(keys["units"])[:2])
        words = f"?unit={one}&a={one}&b={other}&target={other}&algorithm=echo&purpose=tasks"

        def state():
            seen = ask(at, "/state")
            return seen["units"], seen["links"], seen["reports"]

        routes = [
            (method, path.replace("{port}", str(one)) + words) for method, path in changing("waves/src/api/routes.rs")
        ]
        withstands(browser, at, routes, state, ("POST", f"/kill?unit={one}"))
        unit = f"127.0.0.1:{other}"
        withstands(browser, unit, routes, state, ("GET", "/add_task"))


def test_no_other_site_changes_anything_in_balancer(browser):
    with serving("balancer", "serve", "--port", "0", "--admin-port", "0", "--replicas", "2", *STABLE_HEALTH) as keys:
        admin = keys["admin"]

        def state():
            return [(each["hostname"], each["id"]) for each in ask(admin, "/replicas")["replicas"]]

        body = json.dumps({"n": 1})
        control = [("GET", "/add"), ("POST", "/add"), ("DELETE", "/rm")]
        ours = [("POST", "/kill?hostname=Server-1"), ("POST", "/reload")]
        withstands(browser, admin, control + ours, state, ("POST", "/kill?hostname=Server-1"), body)
