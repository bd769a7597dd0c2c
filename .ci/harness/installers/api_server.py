"""A real API server of Kubernetes."""

import secrets

from .certificates import openssl
from .site import Site

URL = "https://127.0.0.1:6443"


def start(site: Site, etcd_servers: str) -> list[str]:
    """Waits until it is ready, and returns the words of kubectl for it."""
    token = secrets.token_hex()
    (site.folder / "tokens.csv").write_text(f"{token},admin,admin,system:masters\n")
    openssl(site.folder, "genrsa", "-out", "accounts.key", "2048")
    options = [f"--etcd-servers={etcd_servers}", "--bind-address=127.0.0.1", "--advertise-address=10.9.0.100"]
    options += ["--endpoint-reconciler-type=none", "--cert-dir=certificates", "--token-auth-file=tokens.csv"]
    options += [f"--service-account-issuer={URL}", "--service-cluster-ip-range=198.51.100.0/24"]
    options += ["--service-account-key-file=accounts.key", "--service-account-signing-key-file=accounts.key"]
    site.start("apiserver", ["kube-apiserver", *options, "--disable-admission-plugins=ServiceAccount"])
    kubectl = ["kubectl", "--kubeconfig=/dev/null", "--cache-dir=cache", f"--server={URL}", f"--token={token}"]
    kubectl += ["--insecure-skip-tls-verify"]
    site.insist(*kubectl, "get", "--raw", "/readyz")
    site.insist(*kubectl, "get", "namespace", "default")
    return kubectl
