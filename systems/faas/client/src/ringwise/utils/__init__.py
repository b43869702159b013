"""Helpers under the names of `celery.utils`."""

from ..task_ids import random_id as uuid

__all__ = ["uuid"]
