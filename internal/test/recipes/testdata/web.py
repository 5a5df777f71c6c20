"""What the tests of the web frameworks share."""

import os
import socket
import threading
import time

import ticketing
import uvicorn

observer = ticketing.Client(os.environ["TICKETING_ADDR"])


def until(condition):
    deadline = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.02)


def serve(app):
    """Starts uvicorn, and returns a function that sends a request and returns its connection."""
    listener = socket.create_server(("127.0.0.1", 0))
    server = uvicorn.Server(uvicorn.Config(app, lifespan="off"))
    threading.Thread(target=server.run, args=([listener],), daemon=True).start()
    until(lambda: server.started)

    def send(request):
        connection = socket.create_connection(listener.getsockname(), timeout=60)
        connection.sendall(f"{request} HTTP/1.1\r\nHost: localhost\r\n\r\n".encode())
        return connection

    return send


def status(connection: socket.socket) -> int | None:
    with connection, connection.makefile("rb") as reply:
        line = reply.readline()
        return int(line.split()[1]) if line else None


def succeeds(connection):
    return status(connection) == 200
