"""Starts clusters of real processes, for .ci/scenarios and .ci/measure.

`command` runs jobs. Each module in `scenarios` and `measurements` is one job, and imports no other job. The remaining
modules are what the jobs share: begin with `cluster`, `machines` and `load`.
"""
