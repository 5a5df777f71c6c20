"""Each way to name a CA trusts the same CAs as the commands, and none turns TLS off by mistake."""

import os
import shutil
import subprocess
import tempfile
import unittest
from collections.abc import Callable
from pathlib import Path
from typing import Any
from unittest import mock

from ticketing import AsyncClient, Client, HandshakeError

from .server import PROGRAM, Server

NEW_CERTIFICATE = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc"
EVERY_WAY = {"the command", "from_env", "a path", "the system's CAs"}
SOUND_SERVER = "-subj /CN=server -addext subjectAltName=DNS:localhost"


def accepts(make_client: Callable[[], Client]) -> bool:
    with make_client() as client:
        try:
            client.acquire("k", budget=0).release()
        except HandshakeError:
            return False
    return True


class PlaintextTest(unittest.TestCase):
    def test_an_empty_path_is_refused(self) -> None:
        """It comes from a variable that is set to nothing."""
        for kind in Client, AsyncClient:
            with self.assertRaisesRegex(ValueError, "tls is empty"):
                kind("127.0.0.1:1", tls="")

    def test_other_false_values_are_refused(self) -> None:
        values: list[Any] = [b"", 0, {}]
        for tls in values:
            with self.subTest(tls), self.assertRaisesRegex(TypeError, "must be True, the path"):
                Client("127.0.0.1:1", tls=tls)

    def test_none_and_false_mean_plaintext(self) -> None:
        server = Server()
        self.addCleanup(server.stop)
        self.assertTrue(accepts(lambda: Client(server.address, tls=None)))
        self.assertTrue(accepts(lambda: Client(server.address, tls=False)))


@unittest.skipUnless(shutil.which("openssl"), "openssl is not installed")
class PlainOpenSSLTest(unittest.TestCase):
    """A CA of `openssl req -x509` has no key usage, which Python's default context demands."""

    def setUp(self) -> None:
        self.directory = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.issue("ca", "-subj /CN=ca")

    def issue(self, name: str, options: str) -> None:
        command = f"{NEW_CERTIFICATE} -keyout {name}.key -out {name}.pem {options}"
        subprocess.run(command.split(), cwd=self.directory, check=True, capture_output=True)

    def start(self, server_options: str) -> str:
        self.issue("server", f"-CA ca.pem -CAkey ca.key -addext basicConstraints=CA:FALSE {server_options}")
        server = Server(TLS_CERT_FILE=f"{self.directory}/server.pem", TLS_KEY_FILE=f"{self.directory}/server.key")
        self.addCleanup(server.stop)
        return server.address.replace("127.0.0.1", "localhost")

    def ways_that_accept(self, server_options: str, ca_name: str = "ca") -> set[str]:
        address, ca = self.start(server_options), f"{self.directory}/{ca_name}.pem"
        env = {"TICKETING_ADDR": address, "TICKETING_TLS_CA": ca}
        got = {
            "the command": subprocess.run([PROGRAM, "ping"], env=env, capture_output=True).returncode == 0,
            "from_env": accepts(lambda: Client.from_env(env=env)),
            "a path": accepts(lambda: Client(address, tls=ca)),
        }
        with mock.patch.dict(os.environ, SSL_CERT_FILE=ca):
            got["the system's CAs"] = accepts(lambda: Client(address, tls=True))
        return {way for way, accepted in got.items() if accepted}

    def test_its_server_is_accepted(self) -> None:
        self.assertEqual(self.ways_that_accept(SOUND_SERVER), EVERY_WAY)

    def test_the_server_of_another_ca_is_refused(self) -> None:
        self.issue("other", "-subj /CN=other")
        with mock.patch.dict(os.environ, SSL_CERT_FILE=f"{self.directory}/ca.pem"):  # a named CA replaces the system's
            self.assertEqual(self.ways_that_accept(SOUND_SERVER, "other"), set())

    def test_the_certificate_of_another_host_is_refused(self) -> None:
        for options in "-subj /CN=other", "-subj /CN=localhost -addext subjectAltName=DNS:other":
            with self.subTest(options):
                self.assertEqual(self.ways_that_accept(options), set())

    def test_only_the_tls_argument_takes_a_common_name_for_a_host_name(self) -> None:
        for options in "-subj /CN=localhost", "-subj /CN=localhost -addext subjectAltName=IP:127.0.0.1":
            with self.subTest(options):
                self.assertEqual(self.ways_that_accept(options), {"a path", "the system's CAs"})

    def test_only_the_tls_argument_follows_sslkeylogfile(self) -> None:
        address, ca, log = self.start(SOUND_SERVER), f"{self.directory}/ca.pem", self.directory / "keys.log"
        with mock.patch.dict(os.environ, SSLKEYLOGFILE=str(log)):
            self.assertTrue(accepts(lambda: Client.from_env(env={"TICKETING_ADDR": address, "TICKETING_TLS_CA": ca})))
            self.assertFalse(log.exists(), "from_env has written the key log")
            self.assertTrue(accepts(lambda: Client(address, tls=ca)))
        self.assertIn("CLIENT_TRAFFIC_SECRET", log.read_text())
