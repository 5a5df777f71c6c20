"""What the runners of the threaded and the asyncio client share."""

import os
import socket
from abc import ABC, abstractmethod
from collections.abc import Callable

from ._core import Core
from ._fork import TrackedSockets
from ._log import FaultLog
from ._net import Resolver

# Where a runner can work: a process id, and the class that socket.socket names, which monkey-patching replaces.
type Place = tuple[int, type[socket.socket]]


class BaseRunner(ABC):
    """Does the I/O of a `Core`, the client's state machine, in one process."""

    def __init__(self, core: Core, resolver: Resolver) -> None:
        self.core = core
        self.resolver = resolver
        self.pid = os.getpid()
        self.faults = FaultLog()
        self.candidate_stops: set[Callable[[], None]] = set()  # the stop method of each running candidate or worker
        self.sockets = TrackedSockets()

    @abstractmethod
    def close_if_idle(self) -> None:
        """Close without waiting, unless a renewal or a request remains. Any thread may call it."""

    def stop_candidates(self) -> None:
        for stop in self.candidate_stops.copy():
            stop()
