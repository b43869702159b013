"""The benchmark harness behind scripts/bench. bench-results/METHOD.md explains its method, and how to add a row."""
