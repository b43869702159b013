"""Requests of the family geo for compare_redis.py."""

from _request_family import Family

FAMILY = Family({})
