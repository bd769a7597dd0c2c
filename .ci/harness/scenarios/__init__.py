"""The jobs of .ci/scenarios, the quickest first. Each checks with `assert`, and none sets a bound on speed."""

from . import alerts, calm, cuts, encrypted, flood, network, networks, off, overload, replace, restart, stalls, upgrade

MODULES = (encrypted, cuts, replace, restart, stalls, overload, off, calm, network, flood, networks, upgrade, alerts)
JOBS = [module.JOB for module in MODULES]
