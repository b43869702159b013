"""Requests of the family sort for compare_redis.py."""

from _request_family import Family

FAMILY = Family({})
