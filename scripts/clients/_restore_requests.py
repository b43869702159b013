"""Requests of the family restore for compare_redis.py."""

from _request_family import Family

FAMILY = Family({})
