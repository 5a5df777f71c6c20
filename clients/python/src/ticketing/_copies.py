"""Closes the connections that unpickled clients leave behind.

A process pool unpickles a *copy* of a client for each task, and nobody closes it. Its runner is part of reference
cycles, so the connection would stay open until a garbage collection. Therefore the first use of each copy closes the
runners of earlier copies that were freed. A finalizer or a weak reference's callback could do that sooner, but would
swallow a KeyboardInterrupt.
"""

import weakref

from ._base_runner import BaseRunner, Place


class _Copy:
    """A copy that has been used, and its runner. It keeps neither alive."""

    def __init__(self, client: object, runner: BaseRunner, place: Place) -> None:
        self._client = weakref.ref(client)
        self._runner = weakref.ref(runner)
        self._place = place

    def is_freed(self) -> bool:
        return self._client() is None

    def open_runner(self, here: Place) -> BaseRunner | None:
        """Return the runner, unless it is freed or closed, or cannot work here."""
        runner = self._runner()
        if runner is None or runner.core.closed or self._place != here:
            return None
        return runner


_watched: set[_Copy] = set()


def watch_copy(client: object, runner: BaseRunner, here: Place) -> None:
    """Have `close_freed_copies` close `runner` once `client` is freed."""
    _watched.add(_Copy(client, runner, here))


def close_freed_copies(here: Place) -> None:
    """Close the runner of each freed copy. One that still renews or sends is left for a later call."""
    for copy in _watched.copy():
        runner = copy.open_runner(here)
        if runner is None:
            _watched.discard(copy)
        elif copy.is_freed():
            runner.close_if_idle()
