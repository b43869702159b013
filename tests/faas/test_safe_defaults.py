"""With default options, no task is cut off, lost, started twice at once, or delayed by an unrelated task."""

import select
import signal
import time

import pytest
import ringwise
from redis import Redis as RedisClient
from support.processes import ready
from support.redis_server import Redis
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from faas.app_site import AppSite
from faas.calls import Call, post, submit, value, worker
from faas.mailer_site import OnCelery, OnFaas
from faas.relay import Relay
from faas.server import Faas, sum_of

STORES = ["log", "redis"]


def notes(site):
    path = site.folder / "notes"
    return path.read_text().split() if path.exists() else []


def test_a_task_has_no_time_limit_and_is_reported_as_slow(stores):
    with Faas("--slow-task-time", "100ms", store=stores.new()) as faas:
        held = []
        played = faas.worker(run=lambda *task: held.append(task))
        task = faas.execute(faas.register(abs, "export"), -1)
        until(lambda: faas.process.logged().count(f"task {task} (export) is slow") >= 2, "a repeated report")
        assert sum_of(faas, "faas_tasks_slow") == 1
        [(*_, timeout_ms)] = held
        assert timeout_ms == 0
        played.call(*held[0])
        assert faas.result(task) == ("COMPLETED", 1) and sum_of(faas, "faas_tasks_slow") == 0


@pytest.mark.extended
def test_a_task_outlasts_a_minute_and_a_stop_of_its_worker(tmp_path):
    with Redis() as redis:
        for name in ("celery", "faas"):
            (tmp_path / name).mkdir()
        sites = [OnCelery(tmp_path / "celery", redis), OnFaas(tmp_path / "faas", "memory")]
        workers = [site.worker() for site in sites]
        holds = [site.hold("export") for site in sites]
        for process in workers:
            process.terminate()
        time.sleep(85)
        for site, process, hold in zip(sites, workers, holds):
            hold.unlink()
            assert process.wait(WAIT_SECONDS_MAX) == 0 and site.notes() == ["start-export", "end-export"]
        assert sites[1].service.get("/").json()["tasks"]["completed"] == 1
        assert "(mailer.send) is slow" in sites[1].service.process.logged()


def test_applications_do_not_share_limits(stores, tmp_path):
    site = AppSite(tmp_path, "warehouse", stores.new_durable())
    (tmp_path / "hold-busy").touch()
    for count, name in enumerate(['shop "a\\', 'shop "b\\', "shop"], 1):
        site.variables["APP_NAME"] = name
        tasks = site.imported()
        site.worker(), site.worker("-Q", "other")
        tasks.notify.delay("notified").get(WAIT_SECONDS_MAX)
        tasks.sync.delay("busy")
        until(lambda count=count: notes(site).count("busy") == count, f"the task of {name} to start")
        for limited in [task.apply_async(["extra"], queue="other") for task in (tasks.notify, tasks.sync)]:
            until(lambda limited=limited: "has reached its" in limited.status().get("missing", ""))
    assert "extra" not in notes(site)


def test_functions_of_different_modules_do_not_share_limits(stores):
    def sync_of(module):
        def sync(seconds):
            time.sleep(seconds)

        sync.__module__ = module
        return sync

    with Faas(store=stores.new_durable()) as faas, worker(faas, slots=3), ringwise.Client(faas.base) as client:
        try:
            client.function(sync_of("orders"), concurrency=1).submit(600)
            until(lambda: faas.get("/").json()["tasks"]["running"] == 1)
            same = client.function(sync_of("orders"), concurrency=1, env={"STAGE": "test"}).submit(0)
            assert client.function(sync_of("stock"), concurrency=1).submit(0).result(WAIT_SECONDS_MAX) is None
            until(lambda: "concurrency limit" in faas.get(f"/status/{same.task_id}").json().get("missing", ""))
        finally:
            client.cancel_all()


def test_a_store_that_evicts_gets_no_new_tasks():
    with Redis(maxmemory_policy="allkeys-lru") as redis, RedisClient(*redis.resp) as admin:
        admin.execute_command("ACL SETUSER app on >secret ~* &* +@all -config")
        with Faas(store="redis://app:secret@{}:{}".format(*redis.resp)) as faas:
            function = faas.register(abs)
            stored = Call(function, -1)
            submit(faas, stored)
            admin.config_set("maxmemory", "100mb")
            faas.stop()
            refusal = post(faas.start(), Call(function, -2))
            assert refusal.status_code == 507 and "maxmemory-policy is allkeys-lru" in refusal.text
            assert faas.get("/readyz").status_code == 503
            with ringwise.Client(faas.base) as client, pytest.raises(ringwise.ServiceError, match="noeviction"):
                client.submit(abs, -2).result(WAIT_SECONDS_MAX)
            with worker(faas):
                assert value(faas, stored) == 1
            admin.config_set("maxmemory-policy", "volatile-lru")
            until(lambda: post(faas, Call(function, -3)).status_code == 201, "the new policy to be noticed")


def test_a_task_waits_for_its_disconnected_worker_unless_that_has_died(stores, tmp_path):
    site = OnFaas(tmp_path, stores.new_durable(), "--heartbeat-timeout", "10m")
    with Relay(site.service.dispatch) as relay:
        first = site.spawn_worker("--app", "mailer", address=relay.url, TMPDIR=str(tmp_path))
        hold = site.hold("export")
        site.worker()
        with relay.outage():
            until(lambda: len(site.service.get("/workers").json()["workers"]) == 1, "the connection to end")
            # The idle worker would take a requeued task before this one.
            site.run("note.apply_async(['later'], countdown=2).get()")
        until(lambda: len(site.service.get("/workers").json()["workers"]) == 2, "the worker to return")
        assert site.notes() == ["start-export", "later"]
        first.send_signal(signal.SIGKILL)
        until(lambda: site.notes().count("start-export") == 2, "the second attempt")
        hold.unlink()
        site.wait_for("end-export")


def test_a_restarted_service_waits_the_heartbeat_timeout_for_a_disconnected_worker(tmp_path):
    site = OnFaas(tmp_path, f"log:{tmp_path}/log", "--heartbeat-timeout", "10m")
    with Relay(site.service.dispatch) as relay:
        site.spawn_worker("--app", "mailer", address=relay.url, TMPDIR=str(tmp_path))
        hold = site.hold("export")
        with relay.outage():
            site.service.kill()
            site.service.start()
            site.worker(slots=2)
            # This delay exceeds `RESUME_GRACE`, and the idle worker would take a requeued task first.
            site.run("note.apply_async(['later'], countdown=7).get()")
            assert site.notes() == ["start-export", "later"]
        hold.unlink()
        site.wait_for("end-export")
        assert site.notes().count("start-export") == 1


def test_a_worker_that_does_not_return_loses_its_task(stores, tmp_path):
    site = OnFaas(tmp_path, stores.new_durable(), "--heartbeat-timeout", "3s")
    with Relay(site.service.dispatch) as relay:
        site.spawn_worker("--app", "mailer", address=relay.url, TMPDIR=str(tmp_path))
        site.hold("export")
        site.worker()
        with relay.outage():
            until(lambda: site.notes().count("start-export") == 2, "the second attempt")


def test_a_worker_is_ready_only_when_it_can_run_a_task(tmp_path):
    site = AppSite(tmp_path, "warehouse", "memory")
    (tmp_path / "hold-start").touch()
    process = site.spawn_worker("--app", "warehouse", TMPDIR=str(tmp_path))
    until(lambda: notes(site) == ["start"], "the slot to begin its set-up")
    assert not select.select([process.stdout], [], [], 0)[0]
    (tmp_path / "hold-start").unlink()
    ready(process, "worker")
