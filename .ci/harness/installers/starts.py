"""Gives generated command lines, variables and files to etcd and to synod-etcd, and compares what they do.

It goes on until etcd has accepted as many starts as there are rounds. synod-etcd may refuse one in a hundred, and may
serve fewer callers, each time for a reason that docs/etcd/differences.md lists. It may serve nobody whom etcd refuses.
"""

import ctypes
import re
from collections import Counter
from dataclasses import dataclass, field
from functools import partial
from itertools import count
from multiprocessing import Pool
from pathlib import Path
from random import Random

from .. import jobs
from ..machines import configure
from .certificates import AUTHORITY, BOTH_USES, P521, issue, revoke
from .draw import HOST, OWN, draw
from .observe import HOLDERS, Seen, observe
from .site import passed, site_of
from .spellings import Options, spell

# Most of their time they wait.
WORKERS = 10
CLONE_NEWNET = 0x40000000

# What a refusal says, and its row among the differences.
REFUSALS = {
    "all peer URLs must have http, or all https": "peer URLs with both schemes",
    "leave no cipher suite": "cipher suites",
}


@dataclass
class Outcome:
    is_accepted: bool = False
    refusal: str | None = None
    listed: set[str] = field(default_factory=set)
    faults: list[str] = field(default_factory=list)


def add_options(options: jobs.Options) -> None:
    options.add_argument("--seed", type=int, default=0, help="that of the first start")


def why_not_served(request: str, options: Options) -> str | None:
    """Returns the row among the differences by which only etcd serves this request."""
    guards = ("trusted-ca-file", "client-cert-auth")
    if request.startswith("peer"):
        has_authority = options.get("peer-trusted-ca-file") or options.get("peer-client-cert-auth")
        if "peer-cert-file" not in options:
            return "--peer-auto-tls" if options.get("peer-auto-tls") else None
        if not has_authority:
            return "--peer-cert-file without an authority"
        return "a peer's certificate without a host or an address" if request.startswith("peer nameless") else None
    if request.startswith("client revoked: gRPC") and {"listen-client-http-urls", "client-crl-file"} <= options.keys():
        return "a revoked client with --listen-client-http-urls"
    if "listen-client-urls" not in options and "cert-file" in options:
        return "--cert-file without --listen-client-urls"
    if options.get("auto-tls") and "cert-file" not in options and any(options.get(name) for name in guards):
        return "--auto-tls with an authority"
    return None


def compare(options: Options, of_etcd: Seen, own: Seen, outcome: Outcome) -> None:
    for request, is_served in of_etcd.served.items():
        if own.served[request] and not is_served and not is_fault_of_gateway(request, options, of_etcd):
            outcome.faults.append(f"only synod-etcd serves {request}")
        elif is_served and not own.served[request]:
            if row := why_not_served(request, options):
                outcome.listed.add(row)
            else:
                outcome.faults.append(f"only etcd serves {request}")
    for name in of_etcd.values.keys() & own.values.keys():
        if of_etcd.values[name] != own.values[name]:
            outcome.faults.append(f"{name}: {of_etcd.values[name]} at etcd, and {own.values[name]} here")


def is_fault_of_gateway(request: str, options: Options, of_etcd: Seen) -> bool:
    """etcd's gateway admits the caller, and is then a client of etcd itself, which may refuse its certificate."""
    health = request.replace("client: JSON", f"client {HOLDERS[0]}: health")
    return health != request and of_etcd.served[health] and bool(options.get("enable-grpc-gateway", True))


def try_start(program: Path, top: Path, seed: int) -> Outcome:
    random = Random(seed)
    options = draw(random)
    start = spell(options, random)
    of_etcd = observe("etcd", options, start, top / f"{seed}-etcd", 20)
    if isinstance(of_etcd, str):
        return Outcome()
    outcome = Outcome(is_accepted=True)
    own = observe(str(program), options, start, top / f"{seed}-own", 40)
    if isinstance(own, str):
        outcome.refusal = next((row for words, row in REFUSALS.items() if re.search(words, own)), None)
        outcome.faults += [] if outcome.refusal else [f"it does not serve: {own}"]
    else:
        compare(options, of_etcd, own, outcome)
    if outcome.faults:
        outcome.faults.insert(0, f"seed {seed}: {start}")
    configure(f"rm -r {top}/{seed}-etcd {top}/{seed}-own")
    return outcome


def take_own_network() -> None:
    assert ctypes.CDLL(None).unshare(CLONE_NEWNET) == 0
    configure(f"ip link set lo up && ip address add {OWN}/32 dev lo")


def issue_all(folder: Path) -> None:
    own = f"subjectAltName=DNS:{HOST},DNS:localhost,IP:127.0.0.1,IP:::1,IP:{OWN}"
    for authority in ("ca", "other", "of-system"):
        issue(folder, authority, None, AUTHORITY)
    for name, authority in {"member": "ca", "revoked": "ca", "foreign": "other", "system": "of-system"}.items():
        issue(folder, name, authority, BOTH_USES, own)
    issue(folder, "p521", "ca", BOTH_USES, own, key=P521, digest="sha512")
    issue(folder, "wildcard", "ca", BOTH_USES, "subjectAltName=DNS:*.etcd")
    issue(folder, "elsewhere", "ca", BOTH_USES, "subjectAltName=IP:203.0.113.1")
    issue(folder, "nameless", "ca", BOTH_USES)
    revoke(folder, "revoked", "ca", "revoked.crl")


def run(args: jobs.Arguments) -> None:
    with site_of(args) as site, Pool(WORKERS, take_own_network) as pool:
        site.set_host(HOST, OWN)
        issue_all(site.folder)
        seeds = count(args.seed)
        accepted: list[Outcome] = []
        while len(accepted) < args.rounds:
            batch = [next(seeds) for _ in range(max(args.rounds - len(accepted), WORKERS))]
            for outcome in pool.imap(partial(try_start, site.program, site.folder), batch):
                accepted += [outcome] if outcome.is_accepted else []
                if outcome.faults:
                    print("\n    ".join(outcome.faults), flush=True)
            print(f"etcd has accepted {len(accepted)} of {batch[-1] + 1 - args.seed} starts", flush=True)
        refusals = Counter(outcome.refusal for outcome in accepted if outcome.refusal)
        print("refused:", dict(refusals))
        print("serve fewer:", dict(Counter(row for outcome in accepted for row in outcome.listed)))
        faulty = sum(bool(outcome.faults) for outcome in accepted)
        assert faulty == 0, f"{faulty} starts differ without a listed reason"
        assert refusals.total() <= len(accepted) / 100, "too many are refused"
        passed(
            f"synod-etcd serves with {len(accepted) - refusals.total()} of them, and admits nobody whom etcd refuses"
        )
