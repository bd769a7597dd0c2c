"""The longest put if a member is killed, stopped or deaf, or if all restart, with both timings."""

from collections.abc import Callable

from ..cluster import Cluster, on_machines
from ..jobs import Arguments, Job
from ..load import longest_put
from ..packets import deafen, heal
from ..tables import Figures, side_by_side

# Whether the file names its timing.
TIMINGS = {"timing for real machines": True, "timing for one machine": False}
# One client would fall behind the rate of `longest_put` if a sync takes more than a millisecond.
CLIENTS = 32


def interrupt(cluster: Cluster) -> Figures:
    """Interrupts the cluster in each way, and lets it recover."""

    def at_member(name: str, fault: Callable[[str], None], repair: Callable[[str], None]) -> float:
        longest = longest_put(cluster, lambda: fault(name), CLIENTS)
        repair(name)
        cluster.wait_until_healthy()
        return longest

    yield "nothing happens", longest_put(cluster, lambda: None, CLIENTS)
    yield "the primary is killed", at_member(cluster.primary(), cluster.kill, cluster.start)
    yield "the primary is told to stop", at_member(cluster.primary(), cluster.stop, cluster.start)
    yield "a follower is killed", at_member(cluster.follower(), cluster.kill, cluster.start)
    yield "the primary receives nothing any more", at_member(cluster.primary(), deafen, heal)
    yield "all members are killed and started again", longest_put(cluster, cluster.restart, CLIENTS)
    cluster.wait_until_healthy()


def run(args: Arguments) -> None:
    pauses = {}
    for timing, names_timing in TIMINGS.items():
        with on_machines(args.synod, names_timing=names_timing, folder=None) as cluster:
            pauses[timing] = [dict(interrupt(cluster)) for _ in range(args.rounds)]
    side_by_side("the longest put in ms, if", pauses)


JOB = Job(run, rounds=7)
