"""Benchmarks the Python and TypeScript clients against redis-py and ioredis, alternating within one run::

    make compare-clients [ONLY=clients|semaphore|busy]

A pair is one `hold`, or the lock and unlock of the other library. The result goes into docs/internals/benchmarks.md.
"""

from __future__ import annotations

import json
import os
import platform
import re
import socket
import subprocess
import sys
import time
from pathlib import Path
from statistics import median

HERE = Path(__file__).parent
ROOT = HERE.parents[1]
PAGE = ROOT / "docs" / "internals" / "benchmarks.md"
SECONDS, ROUNDS = os.environ.get("SECONDS_EACH", "0.5"), os.environ.get("ROUNDS", "9")
ENV = os.environ | {"PYTHONPATH": str(ROOT / "clients" / "python" / "src")}

# The loads of busy.py and busy.mjs. Their calls begin evenly over 10 s, and are measured for 10 s after a warm-up.
BUSY_LOADS = {"holds": "held locks", "waits": "waits for ten held keys", "outage": "waits in an outage"}
BUSY_CALLS = (1000, 3000, 10_000)

# Each Ticketing client, with the Redis library that it is compared with.
SUBJECTS = [
    ("ticketing, threads", "redis-py's `Lock`, threads"),
    ("ticketing, asyncio", "redis-py's `Lock`, asyncio"),
    ("ticketing, Node", "redis-semaphore's `Mutex`, ioredis"),
]


def start_servers() -> tuple[list[subprocess.Popen[str]], str, str]:
    settings = {"LISTEN_ADDR": "127.0.0.1:0", "ADMIN_ADDR": "", "LOG_LEVEL": "error", "MAX_HOLD": "24h"}
    program = str(ROOT / "bin" / "ticketing")
    locks = subprocess.Popen([program, "serve"], env=settings, stdout=subprocess.PIPE, text=True)
    assert locks.stdout is not None
    address = locks.stdout.readline().split()[1]  # client 127.0.0.1:41234
    port = "7379"  # must be free, or another server there would be measured
    options = ["--bind", "127.0.0.1", "--port", port, "--save", "", "--appendonly", "no", "--loglevel", "warning"]
    redis = subprocess.Popen(["redis-server", *options], stdout=subprocess.DEVNULL, text=True)
    time.sleep(1)
    return [locks, redis], address, f"127.0.0.1:{port}"


def measure(*addresses: str) -> dict[tuple[str, int], list[dict[str, float]]]:
    """Run the benchmark programs, and return their samples by client name and number of callers."""
    samples: dict[tuple[str, int], list[dict[str, float]]] = {}
    for program in ([sys.executable, "compare.py"], ["node", "compare.mjs"]):
        command = [*program, *addresses, SECONDS, ROUNDS]
        done = subprocess.run(command, cwd=HERE, env=ENV, check=True, stdout=subprocess.PIPE, text=True)
        for line in done.stdout.splitlines():
            sample = json.loads(line)
            samples.setdefault((sample["name"], sample["callers"]), []).append(sample)
    return samples


def medians(trials: list[dict[str, float]]) -> list[int]:
    """Return the pairs per second and the CPU of a pair, rounded as the table shows them."""
    return [round(median(trial[what] for trial in trials)) for what in ("pairs", "cpu")]


def table(samples: dict[tuple[str, int], list[dict[str, float]]]) -> str:
    lines = ["| calls at a time | client | pairs/s | relative to Redis | client CPU of a pair | relative to Redis |", "|---:|---|---:|---:|---:|---:|"]
    for callers in (1, 64):
        for ours, theirs in SUBJECTS:
            figures = {name: medians(samples[name, callers]) for name in (ours, theirs)}
            # The ratio is that of the medians, so that it matches the two figures in the table.
            ratios = [f"{one / other:.2f}" for one, other in zip(figures[ours], figures[theirs], strict=True)]
            for name, (faster, cheaper) in ((ours, ratios), (theirs, ["", ""])):
                pairs, cpu = figures[name]
                lines.append(f"| {callers} | {name} | {pairs:,} | {faster} | {cpu} µs | {cheaper} |")
    return "\n".join(lines)


def pairs(*addresses: str) -> str:
    node = subprocess.run(["node", "--version"], check=True, stdout=subprocess.PIPE, text=True).stdout.strip()
    when = f"{time.strftime('%Y-%m-%d')}. Python {platform.python_version()}, Node {node}, the median of {ROUNDS} paired trials of {SECONDS} s."
    return f"{when}\n\n{table(measure(*addresses))}\n"


def semaphore(*addresses: str) -> str:
    return subprocess.run(["node", "semaphore.mjs", *addresses], cwd=HERE, check=True, stdout=subprocess.PIPE, text=True).stdout


def core_share(program: list[str], address: str, load: str, calls: int) -> str:
    with socket.socket() as refusing:  # it does not listen
        refusing.bind(("127.0.0.1", 0))
        if load == "outage":
            address = f"127.0.0.1:{refusing.getsockname()[1]}"
        return subprocess.check_output([*program, address, load, str(calls)], cwd=HERE, env=ENV, text=True).strip()


def busy(address: str, _redis: str) -> str:
    heads = " | ".join(f"{calls:,} calls" for calls in BUSY_CALLS)
    lines = [f"| share of a core | {heads} |", "|---|" + "---:|" * len(BUSY_CALLS)]
    for load, description in BUSY_LOADS.items():
        for name, program in (("asyncio", [sys.executable, "busy.py"]), ("Node", ["node", "busy.mjs"])):
            shares = " | ".join(f"{core_share(program, address, load, calls)} %" for calls in BUSY_CALLS)
            lines.append(f"| {name}, {description} | {shares} |")
    return "\n".join(lines) + "\n"


def publish(name: str, result: str) -> None:
    print(result)
    pattern = rf"(<!-- {name}:begin -->\n).*(<!-- {name}:end -->)"
    PAGE.write_text(re.sub(pattern, lambda match: match[1] + result + match[2], PAGE.read_text(), flags=re.DOTALL))


def main() -> None:
    parts = {"clients": pairs, "semaphore": semaphore, "busy": busy}
    for name in sys.argv[1:]:
        if name not in parts:
            sys.exit(f"ONLY is {name!r}, must be one of {', '.join(parts)}")
    servers, *addresses = start_servers()
    try:
        for name in sys.argv[1:] or parts:
            publish(name, parts[name](*addresses))
    finally:
        for server in servers:
            server.terminate()
            server.wait()


main()
