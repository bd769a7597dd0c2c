"""Shows generated chains of certificates to etcd and to synod-etcd, whose verdicts must be the same."""

from pathlib import Path
from random import Random

from ..jobs import Arguments
from .certificates import AUTHORITY, BOTH_USES, ED25519, P256, P384, P521, RSA, issue, showing
from .site import passed, site_of

KEYS = (P256,) * 8 + (P384, P521, P521, ED25519, RSA)
DIGESTS = ("sha256",) * 12 + ("sha384", "sha512", "sha512", "sha1")

POLICIES = ("1.2.3.4", "1.2.3.5", "1.2.3.4,1.2.3.5", "2.5.29.32.0", "critical,1.2.3.4")
SUBTREES = (
    "DNS:example.org",
    "DNS:.example.org",
    "DNS:A.example.org",
    "URI:example.org",
    "URI:.example.org",
    "email:example.org",
    "email:a@example.org",
    "IP:10.0.0.0/255.0.0.0",
    "IP:2001:db8::/ffff:ffff::",
    "RID:1.2.3.4",
)
NAMES = (
    "DNS:example.org",
    "DNS:a.example.org",
    "DNS:badexample.org",
    "URI:spiffe://example.org/a",
    "URI:spiffe://a.example.org:1/a",
    "URI:spiffe://example.com/a",
    "URI:https://10.0.0.1/",
    "URI:urn:example:a",
    "email:a@example.org",
    "email:b@a.example.org",
    "IP:10.0.0.1",
    "IP:192.0.2.1",
    "IP:2001:db8::1",
    "RID:1.2.3.4",
)


def common_extensions(random: Random) -> list[str]:
    uses = random.choice(("clientAuth", "clientAuth", "anyExtendedKeyUsage", "serverAuth", "serverAuth,clientAuth"))
    chances = {
        f"extendedKeyUsage={uses}": 0.2,
        f"certificatePolicies={random.choice(POLICIES)}": 0.7,
        f"1.2.3.9={random.choice(('', '', 'critical,'))}DER:0500": 0.05,
    }
    return [extension for extension, chance in chances.items() if random.random() < chance]


def of_authority(random: Random) -> list[str]:
    subtrees = [
        f"{random.choice(('permitted', 'excluded'))};{it}" for it in random.sample(SUBTREES, random.randint(1, 3))
    ]
    rule = random.choice(("requireExplicitPolicy", "requireExplicitPolicy:0,inhibitPolicyMapping"))
    chances = {
        f"nameConstraints={random.choice(('', 'critical,'))}{','.join(subtrees)}": 0.3,
        f"policyConstraints={rule}:{random.randint(0, 2)}": 0.3,
        "policyMappings=1.2.3.4:1.2.3.5": 0.2,
        f"inhibitAnyPolicy={random.randint(0, 1)}": 0.15,
        f"keyUsage={random.choice(('keyCertSign', 'keyCertSign', 'digitalSignature'))}": 0.1,
    }
    basic = random.choice((AUTHORITY,) * 20 + (f"{AUTHORITY},pathlen:0", f"{AUTHORITY},pathlen:1", "nsComment=none"))
    drawn = [extension for extension, chance in chances.items() if random.random() < chance]
    return [basic, *common_extensions(random), *drawn]


def of_holder(random: Random) -> list[str]:
    chances = {
        f"subjectAltName={random.choice(('', '', 'critical,'))}{','.join(random.sample(NAMES, random.randint(1, 2)))}": 0.8,
        AUTHORITY: 0.05,
    }
    return common_extensions(random) + [extension for extension, chance in chances.items() if random.random() < chance]


def make_chain(folder: Path, seed: int) -> list[str]:
    """Returns the names of a root, of up to two authorities below it, and of a holder, whose file has these too."""
    random = Random(seed)
    names = [f"{seed}-{depth}" for depth in range(random.randint(2, 4))]
    for depth, name in enumerate(names):
        extensions = of_holder(random) if name == names[-1] else of_authority(random)
        issuer = names[depth - 1] if depth else None
        issue(folder, name, issuer, *extensions, key=random.choice(KEYS), digest=random.choice(DIGESTS))
    (folder / f"{names[-1]}.crt").write_text("".join((folder / f"{name}.crt").read_text() for name in names[:0:-1]))
    return names


def run(args: Arguments) -> None:
    with site_of(args) as site:
        folder = site.folder
        issue(folder, "ca", None, AUTHORITY)
        issue(folder, "server", "ca", BOTH_USES, "subjectAltName=IP:127.0.0.1")
        chains = [make_chain(folder, seed) for seed in range(args.rounds)]
        roots = ["ca", *(chain[0] for chain in chains)]
        (folder / "trusted.crt").write_text("".join((folder / f"{name}.crt").read_text() for name in roots))
        urls = {"etcd": "https://127.0.0.1:2379", "synod-etcd": "https://127.0.0.1:12379"}
        for name, url in urls.items():
            options = [f"--data-dir={name}", f"--listen-client-urls={url}", f"--advertise-client-urls={url}"]
            options += ["--cert-file=server.crt", "--key-file=server.key", "--trusted-ca-file=trusted.crt"]
            site.start(name, ["etcd" if name == "etcd" else site.program, *options])
            site.insist("curl", "-sf", *showing("server"), f"{url}/health")

        admitted, differing = 0, 0
        for seed, chain in enumerate(chains):
            # Below this level, curl would refuse to show weak certificates.
            curl = ["curl", "-sf", "-m", "20", "--ciphers", "DEFAULT@SECLEVEL=0", *showing(chain[-1])]
            curl += ["--tls-max", "1.2"] if seed % 4 == 0 else []
            verdicts = {name: site.run(*curl, f"{url}/version").returncode == 0 for name, url in urls.items()}
            admitted += verdicts["etcd"]
            if verdicts["etcd"] != verdicts["synod-etcd"]:
                differing += 1
                files = [folder / f"{name}.ext" for name in chain]
                print(seed, verdicts, [file.read_text().split() if file.exists() else [] for file in files])
        assert differing == 0, f"{differing} verdicts differ"
        assert len(chains) / 5 < admitted < len(chains) * 4 / 5, f"etcd admits {admitted}, so the chains show little"
        passed(f"both admit the same {admitted} of {len(chains)} chains")
