"""Requests of the family set for compare_redis.py."""

from _request_family import Family

FAMILY = Family({})
