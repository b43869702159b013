"""Requests of the family stream for compare_redis.py."""

from _request_family import Family

FAMILY = Family({})
