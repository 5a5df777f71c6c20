"""Ends a ``with`` block even if a signal handler raises before the first statement of its ``__exit__``.

No ``try`` can cover that instant. But a ``with`` statement looks up ``__exit__`` before it enters, and drops the result
when it is over, however it ended. So the look-up returns an object of its own, whose finalizer cleans up.
"""

from __future__ import annotations

import threading
import weakref
from abc import ABC, abstractmethod
from collections.abc import Callable
from functools import partial
from types import TracebackType
from typing import TYPE_CHECKING

from ._block import Block


class _ExitDescriptor:
    def __init__(self, method: Callable[..., None]) -> None:
        self._method = method

    def __get__(self, block: GuardedExit | None, kind: type | None = None) -> Callable[..., None]:
        if block is None:
            return self._method
        bound = partial(self._method, block)
        if block._vacancy:
            block._offered[threading.get_ident()] = weakref.ref(bound, block._finalize)
        return bound


class GuardedExit(Block, ABC):
    _finalizer: object = None  # of the statement that has entered

    def __init__(self, keys: list[bytes]) -> None:
        super().__init__(keys)
        self._offered: dict[int, object] = {}  # by thread: the finalizer of a statement that is about to enter

    def _claim(self) -> None:
        finalizer = self._offered.pop(threading.get_ident(), None)
        super()._claim()
        self._finalizer = finalizer

    def _finalize(self, finalizer: object) -> None:
        if finalizer is self._finalizer:
            self._abandon()

    @abstractmethod
    def _exit(self, error: BaseException | None) -> None: ...

    @abstractmethod
    def _abandon(self) -> None:
        """Give up what is still held, without waiting. It may be called at any time, and more than once."""

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        try:
            self._exit(error)
        except BaseException:
            self._abandon()
            self._finalizer = None
            raise
        self._finalizer = None

    if not TYPE_CHECKING:
        __exit__ = _ExitDescriptor(__exit__)
