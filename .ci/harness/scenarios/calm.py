"""No alert of docs/alerts.yml fires while clusters under a light load have no fault."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

from ..cluster import FOR_STATUS
from ..jobs import Arguments, Job, Options
from ..monitoring.prometheus import TOOLS
from ..monitoring.watched import UNWELL, watched
from ..processes import soon


def run(args: Arguments) -> None:
    kinds = [
        watched(args.build, "keys", 0),
        watched(args.build, "no-keys", 1, has_keys=False),
        watched(args.build, "application", 2, is_unwell=True),
    ]
    with ExitStack() as made, ThreadPoolExecutor() as pool:
        # Each start mostly waits for the first scrape.
        clusters = list(pool.map(made.enter_context, kinds))
        firing: list[dict[str, str]] = []

        def does_any_fire() -> bool:
            for cluster in clusters:
                firing.extend(cluster.prometheus.firing())
            return bool(firing)

        assert not soon(does_any_fire, args.calm, pause=2), f"in calm: {firing}"
        for cluster in clusters:
            status = cluster.run("status", FOR_STATUS)
            assert status.returncode == 0, f"in calm: {status.stdout}"
    print(f"{len(clusters)} clusters were calm for {args.calm:g} s, and no alert fired")


def add_options(options: Options) -> None:
    options.add_argument("--calm", type=float, default=60, metavar="SECONDS", help="how long (60)")


JOB = Job(run, programs=[UNWELL], tools=[*TOOLS, "cc"], add_options=add_options)
