"""Three members listen at port 2380, and each is reached at another one, as containers with published ports are."""

from ..jobs import Arguments
from ..machines import configure
from .site import Etcdctl, address, flags, passed, site_of

ALL = (1, 2, 3)


def peer_url(n: int) -> str:
    return f"http://{address(n)}:{n}2380"


def run(args: Arguments) -> None:
    with site_of(args) as site:
        for n in ALL:
            options = {
                "name": f"m{n}",
                "listen-client-urls": "http://0.0.0.0:2379",
                "listen-peer-urls": "http://0.0.0.0:2380",
                "initial-advertise-peer-urls": peer_url(n),
                "initial-cluster": ",".join(f"m{member}={peer_url(member)}" for member in ALL),
            }
            on_machine = site.at(n)
            rules = "; ".join(f"{protocol} dport {n}2380 redirect to 2380" for protocol in ("tcp", "udp"))
            chain = f"type nat hook prerouting priority -100; {rules}"
            configure(f"nft 'table ip published {{ chain ports {{ {chain}; }}; }}'", f"n{n}")
            site.start(f"m{n}", [*on_machine, site.program, *flags(options)])
        ctls = [Etcdctl(site, f"{address(n)}:2379") for n in ALL]
        for n, ctl in zip(ALL, ctls, strict=True):
            ctl("put", f"from {n}", "yes")
        site.stop("m3")
        ctls[0]("member", "remove", ctls[0].id_at(peer_url(3)))
        ctls[1].wait_for_voters(["m1", "m2"])
        assert ctls[1].get("from 3") == "yes"
        passed("each takes writes, and one is removed")
