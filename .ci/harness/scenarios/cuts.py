"""The primary's firewall refuses all that it sends: the others serve, and `synod status` names it.

tests/library/cuts.rs has the other cuts. This one makes the kernel fail each send, which no simulated cut does.
"""

from ..cluster import PATIENTLY, on_machines
from ..jobs import Arguments, Job
from ..load import steady_load
from ..packets import heal, mute
from ..processes import seconds_of, soon


def run(args: Arguments) -> None:
    with on_machines(args.synod) as cluster, steady_load(cluster, 64, 1000, PATIENTLY) as puts:
        primary = cluster.primary()
        mute(primary)
        seconds = seconds_of(lambda: cluster.must("put", "key", "value", PATIENTLY))
        assert soon(lambda: primary in cluster.findings("silent"), 60), f"the status does not call {primary} silent"
        print(f"{primary} is cut off: a put takes {seconds:.2f} s, and the status names it")
        heal(primary)
        cluster.wait_until_healthy()
    print(puts)


JOB = Job(run)
