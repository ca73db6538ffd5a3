"""Measures what each feature costs through each interface, beside Postgres and beside an older build.

PairDB is the cluster of deploy.md: three processes with TLS and tokens. Each tenant is one partition. Postgres is one
server with TLS, and has a table with a key and a jsonb for each tenant. All take short turns in random order.
The figures are medians of CPU time, less what the idle servers use. Work that comes much later, such as a vacuum, is
left out. A ratio to a build has the range in which the true one lies nine times of ten. The columns:

  servers, client  our microseconds for one item: a key, a kB or a call, as the row has it
  postgres         our servers and client over those of Postgres; and then only the servers
  machines         our busiest process times the number of our processes, over Postgres
  latency          the time of our calls over that of Postgres
  old              our servers and client over those of the old build; and then only the servers
  control          the same for a second copy of the old build, so its distance from 1 is noise
"""

import argparse
import random
import signal
import sys
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from statistics import median

from rows import ROWS, Data, Row
from systems import PEERS, Build, Checkout, Cost, Failure, Postgres, Site, System, calibrate

COLUMNS = "{:14}{:11}{:>8}{:>7} {:>9} {:>9} {:>13}{:>9}{:>8}{:>25}{:>25}"


def parse() -> argparse.Namespace:
    def names(known: dict[str, str] | dict[str, Row]) -> Callable[[str], list[str]]:
        def chosen(text: str) -> list[str]:
            if unknown := [name for name in text.split(",") if name not in known]:
                raise argparse.ArgumentTypeError(f"{unknown[0]!r} is unknown, want some of {','.join(known)}")
            return text.split(",")

        return chosen

    def positive(text: str) -> int:
        if int(text) < 1:
            raise argparse.ArgumentTypeError(f"{text} is not positive")
        return int(text)

    def numbers(text: str) -> list[int]:
        return [positive(number) for number in text.split(",")]

    rows = "\n".join(f"  {name:14}{row.sizes or 'workers'!s:20}{row.make.__doc__}" for name, row in ROWS.items())
    parser = argparse.ArgumentParser(
        "make bench-postgres BENCH=", description=__doc__, epilog="rows and their sizes:\n" + rows,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )  # fmt: skip
    add = parser.add_argument
    add("-rows", type=names(ROWS), default=list(ROWS), help="with commas between; default: all")
    add("-interfaces", type=names(PEERS), default=list(PEERS), help=f"default: {','.join(PEERS)}")
    add("-sizes", type=numbers, help="replaces the sizes of the rows")
    add("-workers", type=numbers, default=[1, 24], help="the sizes of the rows for workers; default: 1,24")
    add("-keys", type=positive, default=20_000, help="the documents in the rows for workers; default: 20000")
    add("-seed", type=int, default=random.randrange(10**6), help="chooses the data; default: random")
    add("-rounds", type=positive, default=20, help="the most rounds for one line; default: 20")
    add("-seconds", type=float, default=5, help="no round of a line begins later; default: 5")
    add("-program", type=Path, help="the coordinator to measure; default: build this source")
    add("-against", type=Path, metavar="CHECKOUT", help="an older checkout, which is measured with its own clients")
    add("-old-program", type=Path, help="the coordinator of that checkout; default: build it")
    add("-machines", type=int, choices=(3, 6), default=3, help="our processes; six form two groups; default: 3")
    add("-spread", action="store_true", help="give our tenants no partitions, so their keys spread over the groups")
    add("-standbys", action="store_true", help="give Postgres two standbys, and wait for one; their CPU is left out")
    add("-profile", type=Path, metavar="DIR", help="also repeat each line for 5 s, and store our servers' profiles")
    return parser.parse_args()


def ratios(ours: list[Cost], theirs: list[Cost], figure: Callable[[Cost], float]) -> list[float]:
    return sorted(figure(a) / figure(b) for a, b in zip(ours, theirs, strict=True))


def beside_build(ours: list[Cost], theirs: list[Cost] | None) -> str:
    if not ours or not theirs:
        return ""
    each = ratios(ours, theirs, Cost.total)
    low = max(round(len(each) / 2 - 0.82 * len(each) ** 0.5) - 1, 0)
    servers = median(ratios(ours, theirs, Cost.servers))
    within = f"{each[low]:.2f}-{each[-1 - low]:.2f}" if len(each) >= 5 else "too few"
    return f"{median(each):.2f} ({within}) {servers:.2f}"


def summary(costs: dict[str, list[Cost]], machines: int) -> list[object]:
    """Return the columns from the number of rounds on."""
    ours, postgres = costs["new"], costs["postgres"]
    return [
        len(ours),
        f"{median(1e6 * cost.servers() for cost in ours):.2f}",
        f"{median(1e6 * cost.client for cost in ours):.2f}",
        f"{median(ratios(ours, postgres, Cost.total)):.1f} {median(ratios(ours, postgres, Cost.servers)):5.1f}",
        f"{machines * median(ratios(ours, postgres, lambda cost: max(cost.processes))):.1f}",
        f"{median(ratios(ours, postgres, lambda cost: cost.seconds)):.1f}",
        beside_build(ours, costs.get("old")),
        beside_build(costs.get("control", []), costs.get("old")),
    ]


def compare(
    options: argparse.Namespace, data: dict[System, Data], row: Row, interface: str, size: int
) -> dict[str, list[Cost]]:
    """Return the cost of each system in each round. An old build that cannot run the row is left out."""

    def turn(system: System) -> Cost:
        return system.measure(interface, row.make(data[system], size))

    first = {system: row.make(data[system], size) for system in data}  # That stores what the row needs.
    calibrate(list(data))
    ends = time.monotonic() + options.seconds
    costs: dict[System, list[Cost]] = {}
    for system, job in first.items():
        try:
            costs[system] = [system.measure(interface, job)]
        except Failure as failure:
            if system.name in ("new", "postgres"):
                raise
            print(f"left out: {failure}", file=sys.stderr)

    for _ in range(options.rounds):
        if time.monotonic() > ends:
            break
        for system in random.sample(list(costs), len(costs)):
            costs[system].append(turn(system))
    # The first round opens connections and warms up, so it counts only if it has used up the time.
    return {system.name: own[1:] or own for system, own in costs.items()}


def profile(path: Path, build: Build, data: Data, row: Row, interface: str, size: int) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    with ThreadPoolExecutor() as pool:
        fetches = [pool.submit(build.profile, i, Path(f"{path}.{i}.pprof")) for i in range(len(build.ops))]
        while not all(fetch.done() for fetch in fetches):
            build.measure(interface, row.make(data, size))
        for fetch in fetches:
            fetch.result()


def run(options: argparse.Namespace, stack: ExitStack) -> int:
    """Print all lines, and return how many have failed."""
    folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="pairdb-bench-")))
    checkout = Checkout(Path(__file__).parents[4], options.program, folder / "new", options.interfaces)
    old = options.against and Checkout(options.against, options.old_program, folder / "old", options.interfaces)
    site = Site(stack, folder, checkout.program)
    shape = options.machines, options.spread
    new = Build("new", site, checkout, *shape)
    systems: list[System] = [new, Postgres(site, checkout, options.standbys)]
    if old:
        systems += [Build("old", site, old, *shape), Build("control", site, old, *shape)]
    data = {system: Data(system, options.seed, options.keys) for system in systems}

    print(f"seed {options.seed}")
    header = "row interface size rounds servers client postgres machines latency old control"
    print(COLUMNS.format(*header.split()))
    failures = 0
    for name in options.rows:
        row = ROWS[name]
        for interface in (i for i in options.interfaces if i in row.interfaces):
            for size in (options.sizes or row.sizes) if row.sizes else options.workers:
                try:
                    costs = compare(options, data, row, interface, size)
                    line = COLUMNS.format(name, interface, size, *summary(costs, options.machines))
                    if options.profile:
                        profile(options.profile / f"{name}-{interface}-{size}", new, data[new], row, interface, size)
                except Failure as failure:
                    failures += 1
                    line = f"{name:14}{interface:11}{size:>8}  FAILED: {failure}"
                print(line.rstrip(), flush=True)
    return failures


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # The servers must be stopped.
    try:
        with ExitStack() as processes:
            sys.exit(run(parse(), processes) > 0)
    except (Failure, KeyboardInterrupt) as error:
        sys.exit(str(error) or "interrupted")
