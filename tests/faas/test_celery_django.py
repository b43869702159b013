"""A Django project with Celery's settings, django-celery-results and django-celery-beat behaves on faas as on Celery."""

import pytest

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
