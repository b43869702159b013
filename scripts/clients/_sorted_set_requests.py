"""Requests of the family sorted_set for compare_redis.py."""

from _request_family import Family

FAMILY = Family({})
