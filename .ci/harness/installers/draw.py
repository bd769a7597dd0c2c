"""Draws options for one member of etcd. Most of them start it."""

import re
import subprocess
from functools import cache
from random import Random

from ..processes import ROOT
from .spellings import Milliseconds, Options, Value

# An address of the member's machine beside loopback, and its name. The other address is of no machine.
OWN, HOST, ELSEWHERE = "192.0.2.1", "member.test", "198.51.100.1"

# Options that are drawn one by one, with their values.
VALUES: dict[str, tuple[Value, ...]] = {
    "quota-backend-bytes": (0, -1, 1 << 27, 8 << 30),
    "max-request-bytes": (20_000, 1_572_864, 10 << 20, 32 << 20),
    "max-txn-ops": (0, 2, 128, 1 << 33),
    "max-concurrent-streams": (0, 100, 1 << 24, (1 << 32) - 1),
    "auto-compaction-mode": ("periodic", "revision"),
    "auto-compaction-retention": ("0", "1", "1h", "30m", "1000", "8760h"),
    "auth-token": ("simple", "", "jwt,pub-key=../ca.crt,priv-key=../ca.key,sign-method=ES256,ttl=10m"),
    "auth-token-ttl": (0, 30, 1 << 32),
    "bcrypt-cost": (0, 4, 99),
    "metrics": ("basic", "extensive", "Basic", ""),
    "log-level": ("debug", "info", "warn", "ERROR", "fatal"),
    "log-outputs": (["stderr"], ["stdout"], ["default"], ["etcd.log"], ["stderr", "etcd.log"], ["/dev/null"]),
    "host-whitelist": ("*", "localhost", "127.0.0.1,localhost"),
    "enable-grpc-gateway": (True, False),
    "grpc-keepalive-interval": (Milliseconds(0), Milliseconds(5000), Milliseconds(7_200_000)),
    "grpc-keepalive-timeout": (Milliseconds(0), Milliseconds(20_000)),
    "experimental-watch-progress-notify-interval": (Milliseconds(0), Milliseconds(1), Milliseconds(5000)),
    "tls-min-version": ("TLS1.2", "TLS1.3"),
    "tls-max-version": ("TLS1.2", "TLS1.3", ""),
    "cipher-suites": (
        ["TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256", "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256"],
        ["TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305", "TLS_RSA_WITH_AES_128_CBC_SHA"],
    ),
    "initial-cluster-state": ("new",),
    "initial-cluster-token": ("a token", "007"),
    "force-new-cluster": (True, False),
    "self-signed-cert-validity": (1, 10),
    "data-dir": ("data", "a folder/below"),
    "wal-dir": ("wal",),
    "listen-metrics-urls": ("http://127.0.0.1:2381", "http://0.0.0.0:2381,http://localhost:2382"),
    "proxy": ("off",),
    "logger": ("zap",),
}


@cache
def idle_options() -> Options:
    """Returns the other flags of this etcd, with the values that our list of all flags has."""
    usage = subprocess.run(["etcd", "--help"], capture_output=True, text=True, check=False).stdout
    known = set(re.findall(r"^  --([a-z0-9-]+)", usage, re.MULTILINE))
    options: Options = {}
    for line in (ROOT / "etcd/tests/quick/flags.txt").read_text().splitlines():
        name, _, text = line.split()[-1].partition("=")
        is_drawn_otherwise = name in VALUES or re.search(
            "^(peer|initial-[ac]|listen|name|heartbeat|election)|-peer-", name
        )
        if line.startswith("warned") and name in known and not is_drawn_otherwise:
            words: dict[str, Value] = {"": True, "false": False, "7": 7, "5s": Milliseconds(5000)}
            options[name] = words.get(text, text)
    return options


def some(random: Random, chances: dict[str, tuple[float, Value]]) -> Options:
    return {name: value for name, (chance, value) in chances.items() if random.random() < chance}


def listen_urls(random: Random, scheme: str, port: int) -> str:
    hosts = [["127.0.0.1"], ["localhost"], ["0.0.0.0"], ["[::]"], [OWN], [OWN, "127.0.0.1"], ["127.0.0.1", "[::1]"]]
    return ",".join(f"{scheme}://{host}:{port}" for host in random.choice(hosts))


def of_clients(random: Random) -> Options:
    scheme = random.choice(("http", "https"))
    options: Options = {}
    if random.random() < 0.9:
        urls = listen_urls(random, scheme, 2379)
        other = "https" if scheme == "http" else "http"
        more = ("",) * 12 + (",unix://socket:1", f",{urls}", f",{other}://127.0.0.1:4001")
        options["listen-client-urls"] = urls + random.choice(more)
        host = random.choice(("localhost", "0.0.0.0", HOST, "no_such.test", ELSEWHERE))
        options["advertise-client-urls"] = f"{scheme}://{host}:{random.choice((2379, 12379))}"
    has_tls = "https" in str(options.get("listen-client-urls"))
    if has_tls and random.random() < 0.15:
        options["auto-tls"] = True
    elif has_tls or random.random() < 0.2:
        holder = random.choice(("member", "p521"))
        options |= {"cert-file": f"../{holder}.crt", "key-file": f"../{holder}.key"}
    chances: dict[str, tuple[float, Value]] = {
        "listen-client-http-urls": (0.1, f"{scheme}://127.0.0.1:2383"),
        "trusted-ca-file": (0.5 if has_tls else 0.1, "../ca.crt"),
        "client-cert-auth": (0.4 if has_tls else 0.1, random.random() < 0.8),
        "client-crl-file": (0.15, "../revoked.crl"),
        "client-cert-allowed-hostname": (0.15, random.choice(([HOST], ["a.etcd", "localhost"]))),
    }
    return options | some(random, chances)


def of_peers(random: Random, name: str) -> Options:
    if random.random() < 0.15:
        return {}
    if random.random() < 0.08:
        url = random.choice(("http://localhost:0", "unix://127.0.0.1:8003"))
        return {"listen-peer-urls": url, "initial-advertise-peer-urls": url, "initial-cluster": f"{name}={url}"}
    scheme = random.choice(("http", "https"))
    options: Options = {"listen-peer-urls": listen_urls(random, scheme, 2380)}
    if scheme == "https" and random.random() < 0.05:
        options["listen-peer-urls"] = f"{options['listen-peer-urls']},http://127.0.0.1:7001"
    if random.random() < 0.85:
        # etcd takes both spellings for the same host.
        hosts = random.choice(
            [[it] * 2 for it in ("0.0.0.0", "localhost", HOST, OWN, ELSEWHERE, "[::1]")] + [[HOST, OWN]]
        )
        random.shuffle(hosts)
        port = random.choice((2380, 2380, 12380))
        advertised, listed = (f"{scheme}://{host}:{port}" for host in hosts)
        options |= {"initial-advertise-peer-urls": advertised, "initial-cluster": f"{name}={listed}"}
    if scheme == "https" and random.random() < 0.2:
        options["peer-auto-tls"] = True
    elif scheme == "https" or random.random() < 0.2:
        holder = random.choice(("member", "p521"))
        options |= {"peer-cert-file": f"../{holder}.crt", "peer-key-file": f"../{holder}.key"}
    chances: dict[str, tuple[float, Value]] = {
        "peer-trusted-ca-file": (0.8 if scheme == "https" else 0.1, "../ca.crt"),
        "peer-client-cert-auth": (0.5 if scheme == "https" else 0.1, random.random() < 0.8),
        "peer-crl-file": (0.15, "../revoked.crl"),
        "peer-cert-allowed-cn": (0.15, ["member", "p521", "nameless"]),
        "peer-cert-allowed-hostname": (0.1, [HOST]),
        "experimental-peer-skip-client-san-verification": (0.1, True),
    }
    return options | some(random, chances)


def draw(random: Random) -> Options:
    name = random.choice(("default", "a", "node-1.example.org", "infra_0", "Zoë"))
    options = of_clients(random) | of_peers(random, name)
    if name != "default" or random.random() < 0.5:
        options["name"] = name
    if random.random() < 0.3:
        heartbeat, election = random.choice(((1, 5), (10, 50), (50, 500), (250, 5000)))
        options |= {"heartbeat-interval": heartbeat, "election-timeout": election}
    options |= {name: random.choice(values) for name, values in VALUES.items() if random.random() < 0.12}
    return options | {name: value for name, value in idle_options().items() if random.random() < 0.025}
