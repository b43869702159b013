"""Requests of the family bitmap for compare_redis.py."""

from _request_family import Family

FAMILY = Family({})
