"""Schedules that are listed and edited at run time: from Python, over REST and on the command line."""

import datetime
import json
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest
import ringwise
from support.processes import stop
from support.programs import FAAS
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from faas.app_site import TOKEN
from faas.clockwork_site import EVERY_INTERVAL, Site, now_ms
from faas.pythons import environment
from faas.server import Faas

STORES = ["log", "redis"]
TICK = "clockwork.tick"
SECOND = datetime.timedelta(seconds=1)


def now():
    return datetime.datetime.now(datetime.UTC)


def test_schedule_is_created_edited_and_deleted_while_a_worker_runs(stores, tmp_path):
    site, name = Site(tmp_path, stores.new_durable(), "--cores", "0-1"), 'Import for ü/"x" at 03:00?'
    site.worker(SCHEDULES=EVERY_INTERVAL)
    kwargs = {"user_id": 2**63, "mode": {"ü": [0.1, None]}}
    site.schedules.set(name, 0.25, TICK, ["first"], kwargs)
    until(lambda: site.runs("first"), "the new schedule to run")
    site.schedules.update(name, args=["second"])
    edited_ms = now_ms()
    until(lambda: site.runs("second"), "the edit to apply")
    assert max(site.runs("first")) <= edited_ms
    assert [call[1] for _, _, call in site.ticks() if call[0]][-1] == kwargs
    assert site.service.get(f"/status/{site.schedules.get(name).last_task_id}").json()["function"] == TICK

    assert site.schedules.update(name, enabled=False).next_run_at is None
    paused_ms = now_ms()
    site.wait_for_tick(paused_ms + 1000)
    resumed_ms = now_ms()
    site.schedules.update(name, enabled=True)
    until(lambda: max(site.runs("second")) > resumed_ms, "the schedule to run again")
    assert site.schedules.delete(name)
    deleted_ms = now_ms()
    site.wait_for_tick(deleted_ms + 1000)
    assert not [at_ms for at_ms in site.runs("second") if paused_ms < at_ms < resumed_ms or at_ms > deleted_ms]
    assert (site.schedules.get(name), site.schedules.delete(name)) == (None, False)


def test_edits_survive_a_deployment_and_a_crash_of_the_service(stores, tmp_path):
    site = Site(tmp_path, stores.new_durable(), "--cores", "0-1")
    worker = site.worker(SCHEDULES=json.dumps([{"name": "report", "schedule": "@yearly", "args": ["old"]}]))
    until(lambda: site.schedules.get("report"), "the schedule to be stored")
    stop(worker)
    site.schedules.update("report", schedule=0.25)
    site.schedules.set("added", 0.25, TICK, ["added"])
    site.schedules.set("deleted", 0.25, TICK)
    site.schedules.delete("deleted")
    site.service.kill()
    site.service.command[site.service.command.index("--cores") + 1] = "0"
    site.service.start()
    site.worker(SCHEDULES=json.dumps([{"name": "report", "schedule": "@monthly", "args": ["new"]}]))
    until(lambda: site.runs("new") and site.runs("added"), "the edited times with the new arguments")
    assert not site.runs("old")
    assert [(each.name, each.in_code) for each in site.schedules.all()] == [("added", False), ("report", True)]
    with pytest.raises(ValueError, match="in the application's code"):
        site.schedules.delete("report")
    assert site.schedules.reset("report").schedule == "@monthly"


def test_schedule_starts_expires_or_runs_once(stores, tmp_path):
    site, start = Site(tmp_path, stores.new_durable()), now()
    once = ringwise.schedules.clocked(start - 9 * SECOND)
    site.schedules.set("once", once, TICK, ["once"])
    site.schedules.set("later", 0.1, TICK, ["later"], starts_at=start + 3600 * SECOND)
    site.schedules.set("brief", 0.1, TICK, ["brief"])
    for _ in range(2):
        site.worker(SCHEDULES=EVERY_INTERVAL)
    until(lambda: site.runs("once") and site.runs("brief"), "the schedules to run")
    expiry_ms = site.schedules.update("brief", expires_at=now()).expires_at.timestamp() * 1000
    edited_ms = now_ms()
    assert site.schedules.set("once", once, TICK, ["once"]).name == "once"
    site.wait_for_tick(now_ms() + 1500)
    assert (len(site.runs("once")), site.runs("later")) == (1, [])
    assert max(site.runs("brief")) <= max(expiry_ms, edited_ms)
    assert {each.name for each in site.schedules.all() if each.next_run_at} == {"later", TICK}


def test_schedule_waits_for_a_worker_with_its_task_and_queue(tmp_path):
    site = Site(tmp_path, "memory")
    site.schedules.set("unknown", 0.25, "clockwork.tock")
    site.schedules.set("night", 0.25, TICK, ["night"], queue="night")
    worker = site.worker(SCHEDULES=EVERY_INTERVAL)
    until(lambda: 'no task "clockwork.tock"' in worker.logged(), "a warning")
    until(lambda: site.schedules.get("night").last_task_id, "an occurrence to be queued")
    site.wait_for_tick(now_ms())
    assert not site.runs("night")
    # The occurrence that is stuck in the old queue must not stand for later ones.
    site.schedules.update("night", queue=None)
    until(lambda: site.runs("night"), "an occurrence in the default queue")


def test_concurrent_edits_through_two_services_are_all_kept(shared_stores, tmp_path):
    store = shared_stores.new_durable()
    site = Site(tmp_path, store)
    with Faas("--auth-file", site.tokens, store=store) as other:
        clients = [site.schedules, ringwise.App("clockwork", other.base, TOKEN).schedules]
        site.schedules.set("report", 60, TICK)

        def count(index, field):
            for number in range(1, 31):
                clients[index % 2].update("report", **{field: number})
                assert getattr(clients[1 - index % 2].get("report"), field) == number

        with ThreadPoolExecutor() as pool:
            list(pool.map(count, range(2), ["schedule", "expire_seconds"]))


def test_listing_has_every_schedule_of_its_application_only(stores, tmp_path):
    site = Site(tmp_path, stores.new_durable())
    names = [f"user-{number:03}" for number in range(230)]
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda name: site.schedules.set(name, "@yearly", TICK), names))
    ringwise.App("clock", site.service.base, TOKEN).schedules.set("other", 0.25, TICK, ["other"])
    site.schedules.set("zebra", 0.25, TICK, ["zebra"])
    assert [each.name for each in site.schedules.all()] == [*names, "zebra"]
    site.worker()
    until(lambda: site.runs("zebra"), "a schedule of the last page to run")
    assert not site.runs("other")


@pytest.mark.extended
def test_full_store_of_schedules_refuses_more_and_survives_a_snapshot(stores, tmp_path):
    site, count = Site(tmp_path, stores.new_durable()), 0
    with pytest.raises(ringwise.ServiceError, match="reached their limit"):
        for count in range(1000):
            site.schedules.set(str(count), "@yearly", TICK, ["x" * 60_000])
    # These edits take the log past the size at which a snapshot replaces it.
    for number in range(800):
        site.schedules.update("0", args=[f"{number:60000}"])
    site.service.kill()
    site.service.start()
    assert len(site.schedules.all()) == count
    site.worker(SCHEDULES=EVERY_INTERVAL)
    site.wait_for_tick(0)
    for name in "012":
        site.schedules.delete(name)
    site.schedules.set("new", "@yearly", TICK)


def test_invalid_schedule_is_refused_and_changes_nothing(stores, tmp_path):
    site = Site(tmp_path, stores.new_durable())
    before = site.schedules.set("report", "@daily", TICK)
    url = f"{site.service.base}/app/schedules/clockwork/report"
    for body, status, message in [
        ({"schedule": "0 24 * * *"}, 422, "not a valid hour"),
        ({"schedule": 0}, 422, "an interval must be"),
        ({"schedule": None}, 422, "needs a cron expression"),
        ({"timezone": "Europe/Bonn"}, 422, "no time zone"),
        ({"task": ""}, 422, "a name must have"),
        ({"args": {"x": 5}}, 422, "expected a sequence"),
        ({"enable": False}, 422, "unknown field"),
        ({"priority": 11}, 422, "priority"),
        ({"queue": "a b"}, 422, "label"),
        ({"one_off": True}, 422, "needs starts_at"),
        ({"starts_at": 1e300}, 422, "in seconds"),
        ([], 422, "the body is invalid"),
        ({"args": ["x" * 70_000]}, 413, ""),
    ]:
        response = site.service.http.patch(url, json=body, timeout=WAIT_SECONDS_MAX)
        assert (response.status_code, message in response.text) == (status, True), response.text
    for fields, error in [({"args": [{1}]}, TypeError), ({"args": [2**64]}, ValueError), ({"args": "ab"}, TypeError)]:
        with pytest.raises(error):
            site.schedules.update("report", **fields)
    with pytest.raises(ringwise.NotFoundError):
        site.schedules.update("absent", enabled=False)
    assert site.schedules.all() == [before]


def test_cron_expression_needs_a_zone_unless_the_schedule_has_one(stores, tmp_path):
    site = Site(tmp_path, stores.new_durable())

    def send(method, **fields):
        url = f"{site.service.base}/app/schedules/clockwork/report"
        response = site.service.http.request(method, url, json=fields, timeout=WAIT_SECONDS_MAX)
        return response.json()["timezone"] if response.ok else response.json()["detail"]

    assert "needs a timezone" in send("PUT", task=TICK, schedule="0 3 * * *")
    assert send("PUT", task=TICK, schedule=60) == "UTC"
    assert "needs a timezone" in send("PATCH", schedule="0 3 * * *")
    assert send("PATCH", schedule="0 3 * * *", timezone="Asia/Tokyo") == "Asia/Tokyo"
    assert send("PATCH", schedule="0 4 * * *") == "Asia/Tokyo"
    assert "needs a timezone" in send("PATCH", timezone=None)


def test_schedules_need_a_full_token(tmp_path):
    (tmp_path / "readers").touch(0o600)
    (tmp_path / "readers").write_text("the-token-of-a-reader")
    site = Site(tmp_path, "memory", "--read-token-file", tmp_path / "readers")
    site.schedules.set("report", 60, TICK, ["a password"])
    with Faas() as open_service:
        for service, token in [(site.service, "the-token-of-a-reader"), (open_service, "none")]:
            for method, path in [("GET", "/clockwork"), ("GET", "/clockwork/report"), ("PUT", "/a/b"), ("POST", "")]:
                url, headers = f"{service.base}/app/schedules{path}", {"Authorization": f"Bearer {token}"}
                assert service.http.request(method, url, headers=headers, json={}).status_code in (401, 403)


def test_command_line_lists_and_edits_schedules(tmp_path):
    site = Site(tmp_path, "memory")
    site.worker(SCHEDULES=json.dumps([{"name": "weekly", "schedule": "@weekly"}]))

    def faas(action, *words):
        command, env = [FAAS, "schedules", action, "clockwork", *words], environment(**site.variables)
        done = subprocess.run(command, env=env, capture_output=True, text=True, check=False, timeout=WAIT_SECONDS_MAX)
        return done.stdout if done.returncode == 0 else f"{done.returncode} {done.stderr}"

    assert "every 0.25 s" in faas("set", "often", "--task", TICK, "--every", "250ms", "--args", '["often"]')
    until(lambda: site.runs("often") and site.schedules.get("weekly"), "the schedules")
    faas("set", "often", "--cron", "30 7 * * mon", "--timezone", "Asia/Tokyo", "--starts-at", "2101-01-01T00:00Z")
    assert "paused" in faas("pause", "weekly")
    _, often, weekly = faas("list").splitlines()
    assert "2101-01-02T22:30:00Z" in often
    assert weekly.endswith("code, edited")
    assert json.loads(faas("list", "--json"))[0]["args"] == ["often"]
    assert "paused" not in faas("resume", "weekly")
    assert faas("reset", "weekly").endswith("code\n")
    assert faas("delete", "often") == ""
    for words, message in [
        (["delete", "weekly"], "in the application's code"),
        (["pause", "often"], "has no schedule"),
        (["set", "nightly", "--task", TICK, "--cron", "0 3 * * *"], "needs a timezone"),
        (["set", "weekly", "--cron", "0 24 * * *"], "not a valid hour"),
    ]:
        assert faas(*words).startswith("2 ")
        assert message in faas(*words)


def test_one_off_schedule_runs_although_its_previous_task_is_still_queued(stores, tmp_path):
    site = Site(tmp_path, stores.new_durable())
    site.worker(SCHEDULES=EVERY_INTERVAL)
    submitted = {None}
    for _ in range(2):
        site.schedules.set("once", ringwise.schedules.clocked(now()), TICK, ["once"], queue="unserved")
        until(lambda: site.schedules.get("once").last_task_id not in submitted, "the occurrence to be submitted")
        submitted.add(site.schedules.get("once").last_task_id)


def test_a_schedule_that_becomes_one_off_does_not_run_at_its_old_start(stores, tmp_path):
    site = Site(tmp_path, stores.new_durable())
    site.schedules.set("daily", 86400, TICK, ["daily"], starts_at=now() - 100_000 * SECOND)
    site.schedules.update("daily", one_off=True)
    assert site.schedules.get("daily").next_run_at is None


def test_one_off_schedule_runs_at_a_time_before_its_last_run(stores, tmp_path):
    site, start = Site(tmp_path, stores.new_durable()), now()
    site.worker(SCHEDULES=EVERY_INTERVAL)
    for count in (1, 2, 3):
        site.schedules.set("once", ringwise.schedules.clocked(start - count * SECOND), TICK, ["once"])
        until(lambda: len(site.runs("once")) == count, "the occurrence to run")  # noqa: B023
