"""Issues certificates with openssl. NAME.crt and NAME.key are the files of each."""

import subprocess
from pathlib import Path

P256 = ("ec", "-pkeyopt", "ec_paramgen_curve:P-256")
P384 = ("ec", "-pkeyopt", "ec_paramgen_curve:P-384")
P521 = ("ec", "-pkeyopt", "ec_paramgen_curve:P-521")
RSA = ("rsa:2048",)
ED25519 = ("ed25519",)

AUTHORITY = "basicConstraints=critical,CA:TRUE"
BOTH_USES = "extendedKeyUsage=serverAuth,clientAuth"


def openssl(folder: Path, *words: str) -> None:
    done = subprocess.run(["openssl", *words], cwd=folder, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr


def issue(
    folder: Path, name: str, issuer: str | None, *extensions: str, key: tuple[str, ...] = P256, digest: str = "sha256"
) -> None:
    """Without an issuer, it is self-signed. Without extensions, it is of version 1."""
    request = f"{name}.csr"
    subject = ["-subj", f"/CN={name}"]
    openssl(folder, "req", "-new", "-newkey", *key, "-nodes", "-keyout", f"{name}.key", "-out", request, *subject)
    words = ["-CA", f"{issuer}.crt", "-CAkey", f"{issuer}.key"] if issuer else ["-key", f"{name}.key"]
    if extensions:
        (folder / f"{name}.ext").write_text("\n".join(extensions) + "\n")
        words += ["-extfile", f"{name}.ext"]
    openssl(folder, "x509", "-req", "-in", request, "-days", "400", f"-{digest}", "-out", f"{name}.crt", *words)
    # Members run as other users too.
    (folder / f"{name}.key").chmod(0o644)


def revoke(folder: Path, name: str, issuer: str, file: str) -> None:
    (folder / "revoked.txt").write_text("")
    (folder / "ca.cnf").write_text("[ca]\ndefault_ca=own\n[own]\ndatabase=revoked.txt\ndefault_md=sha256\n")
    authority = ["ca", "-config", "ca.cnf", "-cert", f"{issuer}.crt", "-keyfile", f"{issuer}.key"]
    openssl(folder, *authority, "-revoke", f"{name}.crt")
    openssl(folder, *authority, "-gencrl", "-crldays", "30", "-out", file)


def showing(name: str, authority: str = "ca") -> list[str]:
    """Returns the options of etcdctl and of curl."""
    return ["--cacert", f"{authority}.crt", "--cert", f"{name}.crt", "--key", f"{name}.key"]
