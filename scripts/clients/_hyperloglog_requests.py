"""Requests of the family hyperloglog for compare_redis.py."""

from _request_family import Family

FAMILY = Family({})
