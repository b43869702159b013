"""A few ordinary tests of each program, which other tests repeat under unusual conditions."""

TESTS = [
    "tests/dht/test_redis_library.py",
    "tests/dht/cluster/test_followers.py::test_local_and_forwarded_requests_keep_their_order",
    "tests/dht/cluster/test_followers.py::test_transactions_and_scripts",
    "tests/dht/cluster/test_followers.py::test_messages_and_invalidations_arrive",
    "tests/dht/cluster/test_followers.py::test_readonly_reads_do_not_involve_the_leader",
    "tests/balancer/test_control.py::test_replicas_come_and_go_in_the_words_of_the_contract",
    "tests/balancer/test_control.py::test_a_dead_replica_is_replaced_under_its_own_name",
    "tests/faas/test_whole.py::test_a_user_gets_values_and_exceptions",
    "tests/scheduler/test_apply.py::test_files_are_applied_and_run",
    "tests/waves/test_contract.py::test_an_echo_brings_everybody_once",
    "tests/waves/test_contract.py::test_a_wave_of_finns_gives_everybody_a_task",
    "tests/loadgen/test_requests.py::test_large_response_heads_are_read",
]
