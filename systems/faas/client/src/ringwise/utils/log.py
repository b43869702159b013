"""Loggers under the names of `celery.utils.log`."""

import logging

__all__ = ["get_logger", "get_task_logger"]

get_logger = logging.getLogger


def get_task_logger(name: str) -> logging.Logger:
    """Returns a logger whose records pass through the logger `ringwise.task`, which `after_setup_task_logger` gets."""
    logger, parent = logging.getLogger(name), logging.getLogger("ringwise.task")
    if logger not in (parent, parent.parent, logging.root):
        logger.parent = parent
    return logger
