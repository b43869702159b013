"""Short programs on the topics of Celery's user guide. test_celery_guide.py runs them on Celery and on faas.

For faas, the test changes only the imports. `python -m guide` prints the outcome of each program.
"""

from .app import app

__all__ = ["app"]
