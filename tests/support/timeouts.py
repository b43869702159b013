"""The timeouts of the tests, and those that tests pass to servers.

A busy machine can stall any process for a second or more. No test may fail because of such a stall.
"""

# A test fails if it has to wait longer than this for any one condition, reply or exit.
WAIT_SECONDS_MAX = 60

# For a cluster whose test needs the leader to stay the same. No stall is long enough to cause an election.
STABLE_ELECTIONS = ("--election-timeout", "10s")

# For a cluster whose test needs the leader to stay the same at first, and later waits for an election.
SLOW_ELECTIONS = ("--election-timeout", "3s")

# For a cluster whose test waits for elections. The test must allow for an unplanned election at any time.
QUICK_ELECTIONS = ("--election-timeout", "1s")

# For a balancer whose test needs its replicas to stay healthy.
STABLE_HEALTH = ("--health-timeout", "30s")

# For a scheduler whose jobs must not lose their leases. The leader still notices at once if a worker is killed.
STABLE_LEASES = ("--worker-timeout", "1m")

# For a scheduler whose test waits for the lease of a frozen worker to expire.
QUICK_LEASES = ("--worker-timeout", "5s")
