"""No packet of a new cluster shows a key or a value, in puts, reads, the log, a backup and the gateway's requests."""

import subprocess

from ..cluster import PATIENTLY, Cluster, on_machines
from ..jobs import Arguments, Job
from ..machines import on
from ..packets import captured
from ..processes import soon

COMMANDS = (
    ("put", "secret-key", "secret-value"),
    ("put", "secret-key", "secret-value" * 500),
    ("get", "secret-key"),
    ("keys",),
    ("log",),
    ("snapshot", "save", "backup"),
)


def use_gateway(cluster: Cluster) -> None:
    """Keeps the gateway's own clients on its machine, where nothing is captured, because they talk in the clear."""
    port = 6379
    request = b"SET secret-key secret-by-gateway\r\nGET secret-key\r\nQUIT\r\n"
    machine = cluster.follower()
    client = [*on(machine), "bash", "-c", f"exec 3<>/dev/tcp/127.0.0.1/{port} && cat >&3 && cat <&3"]

    def is_answered() -> bool:
        answers = subprocess.run(client, input=request, capture_output=True, check=False, timeout=60).stdout
        return b"secret-by-gateway" in answers

    with cluster.running("gateway", f"--redis={port}", "--no-password", at=machine):
        assert soon(is_answered, 60), "the gateway does not answer"


def run(args: Arguments) -> None:
    with on_machines(args.synod, names_timing=False) as cluster, captured() as packets:
        for words in COMMANDS:
            cluster.must(*words, PATIENTLY)
        use_gateway(cluster)
    assert len(packets) > 100, f"only {len(packets)} packets were captured"
    readable = sum(b"secret-" in packet for packet in packets)
    assert readable == 0, f"{readable} of {len(packets)} packets show a key or a value"
    print(f"none of {len(packets)} packets shows a key or a value")


JOB = Job(run)
