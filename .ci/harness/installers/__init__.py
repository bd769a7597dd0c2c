"""The jobs of .ci/installers."""

from ..jobs import Job
from . import chains, etcd_operator, image, kops, kubespray, published_ports, starts, statefulset, talos

PROGRAMS = ("synod-etcd",)
TOOLS = ("etcd", "curl", "openssl")
CONTAINERS = ("runc", "skopeo", "umoci", "buildah", "qemu-aarch64-static")

JOBS = (
    Job(starts.run, PROGRAMS, TOOLS, rounds=500, add_options=starts.add_options),
    Job(chains.run, PROGRAMS, TOOLS, rounds=300),
    Job(published_ports.run, PROGRAMS, TOOLS),
    Job(kubespray.run, PROGRAMS, TOOLS),
    Job(kops.run, PROGRAMS, TOOLS),
    Job(talos.run, PROGRAMS, TOOLS),
    Job(etcd_operator.run, PROGRAMS, TOOLS),
    Job(statefulset.run, PROGRAMS, TOOLS),
    Job(image.run, PROGRAMS, (*TOOLS, *CONTAINERS), needs="image", add_options=image.add_options),
)
