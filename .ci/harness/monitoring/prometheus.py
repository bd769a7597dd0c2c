"""Runs a Prometheus with the rules of docs/alerts.yml, on the loopback of an isolated job."""

import json
import urllib.request
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from ..processes import ROOT, running, soon

RULES = ROOT / "docs/alerts.yml"
TOOLS = ("prometheus", "promtool")


@dataclass(frozen=True)
class Prometheus:
    port: int

    def ask(self, route: str) -> Any:
        direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with direct.open(f"http://127.0.0.1:{self.port}/api/v1/{route}") as response:
            return json.load(response)["data"]

    def firing(self) -> list[dict[str, str]]:
        """Returns the labels of the alerts that fire."""
        return [alert["labels"] for alert in self.ask("alerts")["alerts"] if alert["state"] == "firing"]

    def has_scraped_all(self) -> bool:
        targets = self.ask("targets")["activeTargets"]
        return bool(targets) and all(target["health"] == "up" for target in targets)


@contextmanager
def scraping(folder: Path, ports: Iterable[int], port: int) -> Iterator[Prometheus]:
    """Scrapes the cluster in this folder, and keeps its own files there too."""
    targets = {"targets": [f"127.0.0.1:{target}" for target in ports], "labels": {"cluster": folder.name}}
    settings = {
        "global": {"scrape_interval": "5s", "evaluation_interval": "5s"},
        "rule_files": [str(RULES)],
        "scrape_configs": [{"job_name": "synod", "honor_labels": True, "static_configs": [targets]}],
    }
    (folder / "prometheus.yml").write_text(json.dumps(settings))
    options = ["--config.file=prometheus.yml", "--storage.tsdb.path=tsdb", f"--web.listen-address=127.0.0.1:{port}"]
    log = folder / "prometheus.log"
    with running(["prometheus", *options], log, folder) as process:
        soon(lambda: "Server is ready" in log.read_text() or process.poll() is not None, 60)
        assert "Server is ready" in log.read_text(), log.read_text()
        prometheus = Prometheus(port)
        assert soon(prometheus.has_scraped_all, 60, pause=1), f"Prometheus cannot scrape {folder.name}"
        yield prometheus
