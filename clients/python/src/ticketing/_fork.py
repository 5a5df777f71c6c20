"""Takes the parent's sockets away from a forked child, which would keep their connections open."""

import os
import socket
import weakref


class TrackedSockets:
    """The sockets of one runner.

    Each is noted with its inode, because a daemon may close all descriptors, and reuse their numbers for other files.
    """

    def __init__(self) -> None:
        self._inodes: dict[socket.socket, int] = {}
        _instances.add(self)

    def track(self, sock: socket.socket) -> socket.socket:
        """Note a socket, and forget those that are closed."""
        still_open = {one: inode for one, inode in self._inodes.items() if one.fileno() >= 0}
        self._inodes = still_open | {sock: _inode(sock)}
        return sock

    def drop(self) -> None:
        """Drop the sockets of a parent process, or of a closed event loop. A reused descriptor stays open."""
        inodes, self._inodes = self._inodes, {}
        for sock, inode in inodes.items():
            if _inode(sock) == inode:
                sock.close()
            elif sock.fileno() >= 0:
                sock.detach()


def _inode(sock: socket.socket) -> int:
    try:
        return os.fstat(sock.fileno()).st_ino
    except OSError:
        return -1


_instances: weakref.WeakSet[TrackedSockets] = weakref.WeakSet()


def _drop_all() -> None:
    for sockets in list(_instances):
        sockets.drop()


if hasattr(os, "register_at_fork"):  # a fork in C skips the hook, so clients also compare the pid
    os.register_at_fork(after_in_child=_drop_all)
