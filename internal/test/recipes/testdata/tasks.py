import os
import subprocess
import sys
import time
from pathlib import Path

from celery import Celery

KEEP = 2
BROKER = os.environ["BROKER"]
app = Celery("tasks", broker=f"redis://{BROKER}", backend=f"redis://{BROKER}")
slow = Path("slow")


def report():
    while slow.exists():
        time.sleep(0.1)
    return "ran"


# EXAMPLE


def await_holders(count):
    while locks.inspect("celery/nightly%20report").holders != count:
        time.sleep(0.1)


def main():
    host, port = BROKER.split(":")
    options = ["--bind", host, "--port", port, "--save", ""]
    redis = subprocess.Popen(["redis-server", *options], stdout=subprocess.PIPE)
    assert any(b"Ready to accept" in line for line in redis.stdout)
    subprocess.Popen([sys.executable, *"-m celery -A tasks worker -c 3 --without-mingle".split()], stdout=sys.stderr)

    slow.touch()  # a run that outlasts its keep time is not overlapped
    first = nightly_report.delay()
    await_holders(1)
    time.sleep(KEEP + 0.5)
    assert nightly_report.delay().get() == "skipped"
    slow.unlink()
    assert first.get() == "ran"

    for _ in range(100):
        await_holders(0)
        begun, runs = time.monotonic(), 0
        for i in range(3):
            time.sleep(max(0, begun + 0.3 * i - time.monotonic()))
            runs += nightly_report.delay().get() == "ran"
        if runs == 1 or time.monotonic() - begun < KEEP:  # otherwise the machine stalled
            print(runs, flush=True)


if __name__ == "__main__":
    main()
