"""A Django project with Celery's settings, django-celery-results and django-celery-beat behaves on faas as on Celery."""

import pytest
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from faas.celery_site import RUN_SECONDS_MAX, Project, stop

pytestmark = pytest.mark.timeout(RUN_SECONDS_MAX)

EXPECTED = {
    "tasks per process": [2, 2],
    "cache was open": False,
    "translation": "Ja",
    "success": ["SUCCESS", '"STARTED"', "backoffice.tasks.own_row", '"()"', "\"{'user_id': 7}\""],
    "failure": [
        "FAILURE",
        '{"exc_type": "LookupError", "exc_message": ["no such user", 7], "exc_module": "builtins"}',
        '"(7,)"',
    ],
    "time limit": ["FAILURE"],
    "waiting": "PENDING",
    "rolled back": False,
    "zone of a new schedule": "Asia/Tokyo",
    "periodic": ["tick"],
}


@pytest.mark.parametrize("system", ["celery", "log"])
def test_the_project_changes_only_its_imports(tmp_path, system):
    with Project(tmp_path, "backoffice", system) as project:
        project.run("-m", "django", "migrate", "-v", "0", "--settings", "backoffice.settings")
        project.start_worker("--beat")
        assert project.run("-m", "backoffice.scenario") == EXPECTED


@pytest.fixture
def project(tmp_path):
    with Project(tmp_path, "backoffice", "log") as project:
        project.run("-m", "django", "migrate", "-v", "0", "--settings", "backoffice.settings")
        yield project


def run(project, code):
    prelude = "import backoffice, django, json; django.setup(); from django_celery_beat.models import *"
    return project.run("-c", f"{prelude}\n{code}")


def add_row(project, name):
    interval = "IntervalSchedule.objects.create(every=1, period='seconds')"
    call = "task='backoffice.tasks.echo', args='[1]'"
    run(project, f"PeriodicTask.objects.create(name={name!r}, interval={interval}, {call})")


def run_counts(project):
    return run(project, "print(json.dumps(dict(PeriodicTask.objects.values_list('name', 'total_run_count'))))")


def test_a_row_pauses_or_yields_to_the_schedule_with_its_name(project):
    run(
        project,
        """
interval = IntervalSchedule.objects.create(every=1, period="seconds")
backoffice.app.schedules.set("moved", 3600, "backoffice.tasks.echo", ["moved"], enabled=False)
for name in ("in the code", "moved", "own"):
    fields = {"task": "backoffice.tasks.echo", "args": json.dumps([name]), "enabled": name != "in the code"}
    PeriodicTask.objects.create(name=name, interval=interval, **fields)
""",
    )
    worker = project.start_worker()
    service = project.site.service

    def is_enabled():
        return service.get("/app/schedules/backoffice/in%20the%20code").json().get("enabled")

    until(lambda: is_enabled() is False, "the row to pause the schedule")
    paused = "print(PeriodicTask.objects.filter(description__contains='paused').count())"
    until(lambda: run(project, paused), "the row's mark")
    worker.terminate()
    worker.wait(RUN_SECONDS_MAX)
    run(project, "PeriodicTask.objects.update(enabled=True)")
    project.start_worker()
    until(is_enabled, "the row to resume the schedule")
    until(lambda: len(service.get("/tasks").json()["tasks"]) >= 3, "the third row to run")
    code = "print(json.dumps([row.name for row in PeriodicTask.objects.filter(total_run_count__gt=0)]))"
    assert run(project, code) == ["own"]


def test_a_worker_that_could_not_submit_the_rows_refuses_to_start(project):
    site, variables = project.site, dict(project.variables)
    for changes, advice in [
        ({"RINGWISE_TOKEN": ""}, "set RINGWISE_URL and RINGWISE_TOKEN"),
        ({"RINGWISE_URL": ""}, "set RINGWISE_URL and RINGWISE_TOKEN"),
        ({"RINGWISE_TOKEN": "the-token-of-another-service"}, "refuses the request"),
    ]:
        site.variables = variables | changes
        worker = site.spawn_worker("--app", "backoffice", "--python", project.python)
        assert worker.wait(WAIT_SECONDS_MAX) != 0
        assert "django-celery-beat" in worker.logged() and advice in worker.logged()


def test_rows_run_after_an_outage_at_the_start_of_the_worker(project):
    add_row(project, "own")
    service = project.site.service
    service.kill()
    worker = project.site.spawn_worker("--app", "backoffice", "--python", project.python)
    until(lambda: "'own' cannot be submitted" in worker.logged(), "the worker to follow the table")
    service.start()
    until(lambda: run_counts(project)["own"], "the row to run")


def test_the_row_of_a_schedule_that_is_removed_from_the_code_does_not_run(project):
    add_row(project, "in the code")
    add_row(project, "own")

    def wait_for_runs():
        before = run_counts(project)["own"]
        until(lambda: run_counts(project)["own"] >= before + 2, "the other row to run")

    worker = project.start_worker()
    wait_for_runs()
    stop(worker)
    with (project.folder / "backoffice/settings.py").open("a") as file:
        print("CELERY_BEAT_SCHEDULE = {}", file=file)
    worker = project.start_worker()
    wait_for_runs()
    assert run_counts(project)["in the code"] == 0
    assert worker.logged().count("'in the code' does not run") == 1
    run(project, "PeriodicTask.objects.update(description='')")
    until(lambda: run_counts(project)["in the code"], "the row to run without its mark")


def test_the_package_celery_shares_the_tasks_and_refuses_its_own(project):
    code = """
import celery, ringwise
celery.current_app.loader.import_default_modules()  # The admin does this.
celery.current_app.tasks["backoffice.tasks.echo"].apply_async(args=["from the admin"])
@celery.shared_task
def leftover():
    pass
try:
    leftover.delay()
except ringwise.exceptions.ImproperlyConfigured as error:
    print(json.dumps(str(error)))
"""
    project.variables["CELERY_BROKER_URL"] = "memory://"
    assert "import shared_task from ringwise" in run(project, code)
    assert [task["function"] for task in project.site.service.get("/tasks").json()["tasks"]] == [
        "backoffice.tasks.echo"
    ]
    with (project.folder / "backoffice/tasks.py").open("a") as file:
        print("from celery.exceptions import SoftTimeLimitExceeded", file=file)
    worker = project.site.spawn_worker("--app", "backoffice", "--python", project.python)
    assert worker.wait(RUN_SECONDS_MAX) != 0
    assert "backoffice.tasks imports SoftTimeLimitExceeded from celery" in worker.logged()
