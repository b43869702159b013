import pytest

pytest.register_assert_rewrite("common.request_costs")
