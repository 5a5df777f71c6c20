"""Each way to name a CA accepts the same servers as the commands."""

import os
import shutil
import subprocess
import tempfile
import unittest
from collections.abc import Callable
from pathlib import Path
from unittest import mock

from ticketing import Client, HandshakeError

from .server import PROGRAM, Server

NEW_CERTIFICATE = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc"


def accepts(make_client: Callable[[], Client]) -> bool:
    with make_client() as client:
        try:
            client.acquire("k", budget=0).release()
        except HandshakeError:
            return False
    return True


@unittest.skipUnless(shutil.which("openssl"), "openssl is not installed")
class PlainOpenSSLTest(unittest.TestCase):
    """A CA of `openssl req -x509` has no key usage, which Python's default context demands."""

    def setUp(self) -> None:
        self.directory = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.issue("ca", "-subj /CN=ca")

    def issue(self, name: str, options: str) -> None:
        command = f"{NEW_CERTIFICATE} -keyout {name}.key -out {name}.pem {options}"
        subprocess.run(command.split(), cwd=self.directory, check=True, capture_output=True)

    def check(self, server_options: str, want: bool, ca_name: str = "ca") -> None:
        self.issue("server", f"-CA ca.pem -CAkey ca.key -addext basicConstraints=CA:FALSE {server_options}")
        server = Server(TLS_CERT_FILE=f"{self.directory}/server.pem", TLS_KEY_FILE=f"{self.directory}/server.key")
        self.addCleanup(server.stop)
        address, ca = server.address.replace("127.0.0.1", "localhost"), f"{self.directory}/{ca_name}.pem"
        env = {"TICKETING_ADDR": address, "TICKETING_TLS_CA": ca}
        got = {
            "the command": subprocess.run([PROGRAM, "ping"], env=env, capture_output=True).returncode == 0,
            "from_env": accepts(lambda: Client.from_env(env=env)),
            "a path": accepts(lambda: Client(address, tls=ca)),
        }
        with mock.patch.dict(os.environ, SSL_CERT_FILE=ca):
            got["the system's CAs"] = accepts(lambda: Client(address, tls=True))
        self.assertEqual(got, dict.fromkeys(got, want))

    def test_its_server_is_accepted(self) -> None:
        self.check("-subj /CN=server -addext subjectAltName=DNS:localhost", True)

    def test_the_server_of_another_ca_is_refused(self) -> None:
        self.issue("other", "-subj /CN=other")
        self.check("-subj /CN=server -addext subjectAltName=DNS:localhost", False, "other")

    def test_a_common_name_is_no_host_name(self) -> None:
        self.issue("ca", "-subj /CN=ca -addext keyUsage=critical,keyCertSign")
        self.check("-subj /CN=localhost", False)
