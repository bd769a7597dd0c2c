"""Clusters that a real Prometheus watches with docs/alerts.yml, and the faults that they get."""
