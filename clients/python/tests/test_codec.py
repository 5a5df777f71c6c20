"""The frames, against the test vectors that all clients share."""

from __future__ import annotations

import json
import unittest
from typing import Any

import ticketing
from ticketing import InvalidInputError, _codec
from ticketing._inputs import check_address, check_key

from .server import ROOT

VECTORS: dict[str, list[dict[str, Any]]] = json.loads((ROOT / "clients" / "vectors.json").read_text())


class CodecTest(unittest.TestCase):
    def test_digests(self) -> None:
        for vector in VECTORS["digests"]:
            digest = _codec.digest(vector["secret"].encode(), vector["nonce"].encode())
            self.assertEqual(digest.decode(), vector["digest"])

    def test_greetings(self) -> None:
        for vector in VECTORS["greetings"]:
            line = vector["line"].encode()
            if vector.get("malformed"):
                self.assertRaises(_codec.MalformedError, _codec.parse_greeting, line)
            else:
                self.assertEqual(_codec.parse_greeting(line), (vector["secret"], vector["nonce"].encode()))

    def test_requests(self) -> None:
        for vector in VECTORS["requests"]:
            key = vector["key"].encode()
            if vector["op"] == "acquire":
                frame = _codec.acquire_frame(int(vector["owner"]), vector["wait"], vector["lease"], key)
            elif vector["op"] == "extend":
                frame = _codec.extend_frame(int(vector["token"]), vector["seconds"], key)
            else:
                frame = _codec.release_frame(int(vector["token"]), key)
            self.assertEqual(frame.hex(), vector["bytes"])

    def test_replies(self) -> None:
        for vector in VECTORS["replies"]:
            frame = bytes.fromhex(vector["bytes"])
            numbers = int(vector.get("token", 0)), int(vector.get("owner", 0))
            want = ord(vector["op"]), *numbers, vector["text"].encode(), len(frame) + 1
            self.assertEqual(_codec.parse_reply(b"\n" + frame + frame, 1), want)
            for size in range(1, len(frame)):
                self.assertIsNone(_codec.parse_reply(frame[:size], 0))

    def test_malformed_replies(self) -> None:
        for vector in VECTORS["malformed_replies"]:
            with self.subTest(vector["why"]), self.assertRaises(_codec.MalformedError):
                _codec.parse_reply(bytes.fromhex(vector["bytes"]), 0)

    def test_keys(self) -> None:
        for vector in VECTORS["keys"]:
            with self.subTest(vector["key"]):
                if vector["valid"]:
                    self.assertEqual(check_key(vector["key"]), vector["key"].encode())
                else:
                    self.assertRaises(InvalidInputError, check_key, vector["key"])
        self.assertRaises(InvalidInputError, check_key, "\ud800")  # half of a character
        self.assertRaises(InvalidInputError, check_key, b"key")

    def test_any_text_as_a_key(self) -> None:
        for vector in [*VECTORS["text_keys"], {"text": "\udc80", "key": "%ED%B2%80"}]:
            self.assertEqual(check_key(ticketing.key(vector["text"])).decode(), vector["key"])

    def test_addresses(self) -> None:
        self.assertEqual(check_address("lock.example:5225"), ("lock.example", 5225))
        self.assertEqual(check_address("[::1]:1"), ("::1", 1))
        for bad in ("lock.example", ":5225", "h:", "h:0", "h:65536", "::1:5225", "h:x", "h:-1", "[]:1"):
            with self.subTest(bad):
                self.assertRaises(ValueError, check_address, bad)
