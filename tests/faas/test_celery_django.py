"""A Django project with Celery's settings, django-celery-results and django-celery-beat behaves on faas as on Celery."""

import pytest
from support.waiting import until

from faas.celery_site import RUN_SECONDS_MAX, Project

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
    until(lambda: run(project, "print(PeriodicTask.objects.exclude(description='').count())"), "the row's mark")
    worker.terminate()
    worker.wait(RUN_SECONDS_MAX)
    run(project, "PeriodicTask.objects.update(enabled=True)")
    project.start_worker()
    until(is_enabled, "the row to resume the schedule")
    until(lambda: len(service.get("/tasks").json()["tasks"]) >= 3, "the third row to run")
    code = "print(json.dumps([row.name for row in PeriodicTask.objects.filter(total_run_count__gt=0)]))"
    assert run(project, code) == ["own"]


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
