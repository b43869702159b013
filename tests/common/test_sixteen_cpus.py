"""Repeats a few ordinary tests of each program on a machine that pretends to have 16 CPUs."""

import os
import sys

from support.processes import Process
from support.programs import ROOT

TESTS = [
    "dht/test_redis_library.py",
    "dht/cluster/test_followers.py::test_local_and_forwarded_requests_keep_their_order",
    "dht/cluster/test_followers.py::test_transactions_and_scripts",
    "dht/cluster/test_followers.py::test_messages_and_invalidations_arrive",
    "dht/cluster/test_followers.py::test_readonly_reads_do_not_involve_the_leader",
    "balancer/test_control.py::test_replicas_come_and_go_in_the_words_of_the_contract",
    "balancer/test_control.py::test_a_dead_replica_is_replaced_under_its_own_name",
    "faas/test_whole.py::test_a_user_gets_values_and_exceptions",
    "scheduler/test_apply.py::test_files_are_applied_and_run",
    "waves/test_contract.py::test_an_echo_brings_everybody_once",
    "waves/test_contract.py::test_a_wave_of_finns_gives_everybody_a_task",
    "loadgen/test_requests.py::test_large_response_heads_are_read",
]


def test_every_program_passes_some_of_its_tests(tmp_path):
    # Under the light load of these tests, dht would otherwise use only one core.
    variables = {"RINGWISE_TEST_CPUS": "16", "RINGWISE_SPREAD": "always"}
    command = [sys.executable, "-m", "pytest", "--basetemp", tmp_path, *(f"tests/{test}" for test in TESTS)]
    assert Process(command, cwd=ROOT, env=os.environ | variables).wait() == 0
