"""The jobs of .ci/measure, in the order of docs/figures.md."""

from . import (
    clusters,
    compare,
    costs,
    flood,
    gateway,
    handshakes,
    idle,
    interruptions,
    links,
    memory,
    networks,
    overload,
    pairs,
    puts,
    replace,
)

JOBS = [
    puts.JOB,
    idle.JOB,
    clusters.JOB,
    gateway.JOB,
    interruptions.JOB,
    replace.JOB,
    memory.JOB,
    overload.JOB,
    networks.JOB,
    costs.JOB,
    links.JOB,
    handshakes.JOB,
    flood.JOB,
    compare.JOB,
    pairs.JOB,
]
