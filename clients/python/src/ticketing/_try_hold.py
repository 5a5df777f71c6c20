"""What try_hold() adds to hold(): a skip (client-rules.md §8.8), and the takeover of a scheduled job (§13.4).

try_hold() locks through the public hold(), which a subclass may override, and whose result it may wrap. So neither an
argument nor that result can carry the request for a takeover. A context variable does.
"""

from contextvars import ContextVar
from typing import Self

from ._errors import WaitTimeoutError

_current: ContextVar[TryHold | None] = ContextVar("ticketing.try_hold", default=None)


class TryHold:
    """Encloses one call of try_hold(), and swallows the timeout that means a skip."""

    def __enter__(self) -> Self:
        self.has_run = False
        self._is_acquiring = True  # not in the variable itself, because a copy of the context outlives the call
        self._token = _current.set(self)
        return self

    def begin_work(self) -> None:
        self._is_acquiring = False
        self.has_run = True

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: object) -> bool:
        self._is_acquiring = False
        try:  # noqa: SIM105 suppress costs more than the rest
            _current.reset(self._token)
        except ValueError:  # the garbage collector closes a coroutine in another context
            pass
        return not self.has_run and isinstance(error, WaitTimeoutError) and error._is_skip


def is_for_try_hold() -> bool:
    """Whether a hold() that is called now takes the lock of a try_hold()."""
    call = _current.get()
    return call is not None and call._is_acquiring
