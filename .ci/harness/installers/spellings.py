"""Writes etcd's options as people do: as flags, as variables, or in a file, each in one of its spellings."""

import json
from dataclasses import dataclass, field
from random import Random


class Milliseconds(int):
    """A duration."""


Value = bool | int | str | list[str]
Options = dict[str, Value]

CLIENTS, PEERS = "client-transport-security", "peer-transport-security"
SECTIONS = {
    "client-cert-allowed-hostname": (CLIENTS, "allowed-hostname"),
    "peer-cert-allowed-hostname": (PEERS, "allowed-hostname"),
    "peer-cert-allowed-cn": (PEERS, "allowed-cn"),
    **{
        prefix + key: (section, key)
        for prefix, section in (("", CLIENTS), ("peer-", PEERS))
        for key in ("cert-file", "key-file", "client-cert-file", "client-key-file", "trusted-ca-file", "auto-tls")
    },
    "client-cert-auth": (CLIENTS, "client-cert-auth"),
    "peer-client-cert-auth": (PEERS, "client-cert-auth"),
}
# etcd's file has no keys for these.
ONLY_FLAGS = {"client-crl-file", "peer-crl-file", "experimental-peer-skip-client-san-verification"}


@dataclass
class Start:
    arguments: list[str] = field(default_factory=list)
    variables: dict[str, str] = field(default_factory=dict)
    # The text of etcd.yml.
    file: str = ""


def spell(options: Options, random: Random) -> Start:
    start = Start()
    pairs = list(options.items())
    random.shuffle(pairs)
    if random.random() < 0.3 and not ONLY_FLAGS & options.keys():
        start.file = as_file(dict(pairs), random)
        pairs = [("config-file", "etcd.yml")]
    share_of_variables = random.choice((0, 0, 0.5, 1))
    for name, value in pairs:
        text = as_text(value, random)
        flag = random.choice(("--", "--", "-")) + name
        if text and random.random() < share_of_variables:
            start.variables["ETCD_" + name.upper().replace("-", "_")] = text
        elif value is True and random.random() < 0.5:
            start.arguments += [flag]
        elif isinstance(value, bool) or random.random() < 0.5:
            start.arguments += [f"{flag}={text}"]
        else:
            start.arguments += [flag, text]
    return start


def as_text(value: Value, random: Random) -> str:
    match value:
        case bool():
            return random.choice(("true", "1", "t", "T", "TRUE", "True") if value else ("false", "0", "F", "False"))
        case Milliseconds():
            return random.choice((f"{value}ms", f"{value / 1000}s", f"0h0m{value * 1000}us"))
        case int() if value >= 0:
            return random.choice((f"{value}",) * 4 + (f"{value:#x}", f"0{value:o}", f"{value:_}", f"{value:#b}"))
        case list():
            return ",".join(value)
        case _:
            return str(value)


def as_yaml(value: Value, random: Random) -> str:
    match value:
        case bool():
            return random.choice(("true", "yes", "On", "TRUE", "y") if value else ("false", "no", "Off", "False"))
        case Milliseconds():
            return as_yaml(value * 1_000_000, random)
        case int():
            return f"{value:.15e}" if random.random() < 0.3 else as_text(value, random)
        case list():
            return json.dumps(value)
        case _:
            return random.choice((json.dumps(value), f"'{value}'"))


def as_file(options: Options, random: Random) -> str:
    lines = []
    sections: dict[str, list[str]] = {}
    for name, value in options.items():
        if name in SECTIONS:
            section, key = SECTIONS[name]
            sections.setdefault(section, []).append(f"  {key}: {as_yaml(value, random)}")
        else:
            lines.append(f"{name}: {as_yaml(value, random)}")
    for section, keys in sections.items():
        if random.random() < 0.2:
            lines += [f"x-{section}: &{section}", *keys, f"{section}:", f"  <<: *{section}"]
        else:
            lines += [f"{section}:", *keys]
    return random.choice(("\n", "\n", "\r\n")).join([*lines, ""])
