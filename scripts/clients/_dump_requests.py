"""Requests of the family dump for compare_redis.py."""

from _request_family import Family

FAMILY = Family({})
