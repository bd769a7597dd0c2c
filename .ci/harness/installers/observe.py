"""Starts one member, and finds out whom it serves and how."""

import json
import re
import subprocess
from base64 import b64encode
from dataclasses import dataclass, field
from pathlib import Path

from ..processes import running, soon
from .draw import HOST
from .site import ENVIRONMENT
from .spellings import Options, Start

# The holders of certificates, by the names of their files. The first is admitted wherever anybody is.
HOLDERS = ("member", None, "foreign", "revoked", "wildcard", "elsewhere", "nameless", "system")


@dataclass
class Seen:
    # Whether each request is served, by who has asked what and where.
    served: dict[str, bool] = field(default_factory=dict)
    values: dict[str, object] = field(default_factory=dict)


def urls_of(options: Options, name: str, default: str = "") -> list[str]:
    return list(dict.fromkeys(filter(None, str(options.get(name, default)).split(","))))


def field_of(number: int, content: bytes) -> bytes:
    """Encodes a field of protobuf."""
    length, left = b"", len(content)
    while left > 127:
        length, left = length + bytes([left & 127 | 128]), left >> 7
    return bytes([number << 3 | 2]) + length + bytes([left]) + content


def put(key: bytes, size: int = 1) -> bytes:
    return field_of(1, key) + field_of(2, b"v" * size)


class Caller:
    def __init__(self, folder: Path, url: str, holder: str | None) -> None:
        self.folder = folder
        self.words = ["curl", "--silent", "--insecure", "--max-time", "8", "--include", "--globoff"]
        if url.startswith("unix://"):
            self.words += ["--unix-socket", url.removeprefix("unix://")]
            url = "http://localhost"
        self.url = url.replace("0.0.0.0", "127.0.0.1").replace("[::]", "[::1]")
        if holder and url.startswith("https"):
            self.words += ["--cert", f"../{holder}.crt", "--key", f"../{holder}.key"]

    def ask(self, path: str, *words: str, body: bytes = b"") -> bytes:
        command = [*self.words, *words, self.url + path]
        return subprocess.run(
            command, cwd=self.folder, env=ENVIRONMENT, input=body, capture_output=True, check=False
        ).stdout

    def http(self, path: str, *words: str) -> bytes | None:
        head, _, body = self.ask(path, "--http1.1", *words).partition(b"\r\n\r\n")
        return body if head.startswith(b"HTTP/1.1 200") else None

    def grpc(self, method: str, request: bytes, *words: str) -> bytes | None:
        """Returns the response with its headers."""
        version = "--http2" if self.url.startswith("https") else "--http2-prior-knowledge"
        options = [version, "--header", "content-type: application/grpc", "--data-binary", "@-", *words]
        response = self.ask(f"/etcdserverpb.{method}", *options, body=b"\0" + len(request).to_bytes(4) + request)
        return response if b"grpc-status: 0\r" in response else None


def observe(program: str, options: Options, start: Start, folder: Path, patience: float) -> Seen | str:
    """Returns the end of the member's output if it does not serve."""
    folder.mkdir()
    (folder / "etcd.yml").write_text(start.file)
    # The system trusts one authority.
    variables = ENVIRONMENT | {"SSL_CERT_FILE": "../of-system.crt", "SSL_CERT_DIR": "none"} | start.variables
    with running([program, *start.arguments], folder / "output", folder, variables) as member:
        url = urls_of(options, "listen-client-urls", "http://localhost:2379")[0]
        candidates = [url, url.replace("http:", "https:")] if "listen-client-urls" not in options else [url]
        callers = [Caller(folder, it, holder) for it in candidates for holder in ("member", "system")]
        serving: list[Caller] = []

        def serves() -> bool:
            serving.extend(caller for caller in callers if not serving and caller.grpc("KV/Put", put(b"a")))
            return bool(serving) or member.poll() is not None

        if not soon(serves, patience, 0.4) or not serving:
            return (folder / "output").read_text(errors="replace")[-600:]
        return Seen(who_is_served(options, folder), values_of(options, serving[0]))


def who_is_served(options: Options, folder: Path) -> dict[str, bool]:
    served = {}
    urls = urls_of(options, "listen-client-urls", "http://localhost:2379")
    json_range = ["--data", json.dumps({"key": b64encode(b"a").decode()})]
    for url in urls + urls_of(options, "listen-client-http-urls") + urls_of(options, "listen-metrics-urls"):
        for holder in HOLDERS if url.startswith("https") else HOLDERS[:1]:
            caller = Caller(folder, url, holder)
            served[f"client {holder}: gRPC at {url}"] = caller.grpc("KV/Put", put(b"a")) is not None
            if url not in urls or holder == HOLDERS[0]:
                served[f"client {holder}: health at {url}"] = caller.http("/health") is not None
        caller = Caller(folder, url, HOLDERS[0])
        served[f"client: JSON at {url}"] = caller.http("/v3/kv/range", *json_range) is not None
        served[f"client: another host at {url}"] = caller.http("/health", "--header", f"host: {HOST}") is not None
        for version in (("--tls-max", "1.2"), ("--tlsv1.3",)) if url.startswith("https") else ():
            served[f"client: {version[-1]} at {url}"] = caller.grpc("KV/Put", put(b"a"), *version) is not None
    for url in urls_of(options, "listen-peer-urls"):
        for holder in HOLDERS if url.startswith("https") else HOLDERS[:1]:
            if url.endswith(":2380"):
                served[f"peer {holder} at {url}"] = Caller(folder, url, holder).http("/version") is not None
    return served


def values_of(options: Options, caller: Caller) -> dict[str, object]:
    transaction = b"".join(field_of(2, field_of(2, put(bytes([key])))) for key in b"abcde")
    values: dict[str, object] = {
        "takes 100 KB": caller.grpc("KV/Put", put(b"a", 100_000)) is not None,
        "takes five operations": caller.grpc("KV/Txn", transaction) is not None,
        "has a file for its log": (caller.folder / "etcd.log").exists(),
    }
    if "data-dir" in options:
        values["has the folder"] = (caller.folder / str(options["data-dir"]) / "member").exists()
    members = caller.grpc("Cluster/MemberList", b"") or b""
    for name in ("advertise-client-urls", *(("name",) if "listen-peer-urls" in options else ())):
        values[f"lists its {name}"] = str(options.get(name, "")).encode() in members
    if "initial-cluster" in options and (listed := str(options["initial-cluster"])).endswith("380"):
        values["lists its peer URL"] = listed.partition("=")[2].encode() in members
    quota = re.search(rb"^etcd_server_quota_backend_bytes (\S+)", caller.http("/metrics") or b"", re.MULTILINE)
    if quota and options.get("quota-backend-bytes") != -1:
        values["quota"] = float(quota[1])
    return values
