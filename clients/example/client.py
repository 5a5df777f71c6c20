"""A small Ticketing client that passes the core cases of the conformance kit:

    ticketing conform --core -- python3 clients/example/client.py

It uses a connection for each call. docs/guide/write-a-client.md explains it step by step, and says what it lacks.
"""

import base64, hashlib, json, math, re, socket, struct, sys, threading, time

HEADS = {b"A": 17, b"T": 9, b"B": 9, b"R": 9, b"N": 9, b"M": 1, b"L": 1, b"E": 1}  # reply op: bytes before the text


class NotGranted(Exception): result = "not_granted"  # the server said no
class NotExecuted(Exception): result = "not_executed"  # the request certainly had no effect
class Indeterminate(Exception): result = "indeterminate"  # the request may have been executed


def clock(): return time.clock_gettime(time.CLOCK_BOOTTIME)  # keeps running during a suspend


class Connection:
    def __init__(self, address, secret, deadline):
        """Connect, and answer the greeting. No request is sent."""
        self.deadline, self.data = deadline, b""
        self.socket = socket.create_connection(address.rsplit(":", 1), max(deadline - clock(), 0.001))
        while b"\n" not in self.data:
            self.read()
        greeting, self.data = self.data.split(b"\n", 1)
        match = re.fullmatch(rb"(none|SHA-256) ([\w-]{8})", greeting)
        if not match or (match[1] == b"none") != (secret == b""):
            raise OSError(f"the greeting is {greeting!r}, and a secret is {'' if secret else 'not '}configured")
        if secret:
            digest = hashlib.sha256(secret + match[2]).digest()
            self.socket.sendall(base64.urlsafe_b64encode(digest).rstrip(b"=") + b"\n")

    def read(self):
        self.socket.settimeout(max(self.deadline - clock(), 0.001))
        data = self.socket.recv(4096)
        if not data or len(self.data) > 4096:
            raise OSError("the connection closed")
        self.data += data

    def reply(self):
        """Return op, header and text of the next reply. The header may contain newlines."""
        while True:
            self.data = self.data.lstrip(b"\n")  # keep-alives
            op = self.data[:1]
            if op and op not in HEADS:
                raise OSError(f"no reply begins with {op!r}")
            end = self.data.find(b"\n", HEADS[op]) if op else -1
            if end > 192 or (end < 0 and len(self.data) > 192):
                raise OSError("the reply is too long")
            if end > 0:
                frame, self.data = self.data[:end], self.data[end + 1:]
                return op, frame[1:HEADS[op]], frame[HEADS[op]:]
            self.read()


class Client:
    def __init__(self, addresses, secret):
        self.addresses, self.secret, self.owner = addresses, secret, 0

    def call(self, make_frame, number, key, deadline, resendable):
        """Send make_frame(seconds left), whose owner ID or token is number. Return send time, reply op and header."""
        addresses, reason = list(self.addresses), "no answer"
        while clock() < deadline and reason != "auth_failed":
            addresses.append(addresses.pop(0))  # round robin
            try:
                connection = Connection(addresses[-1], self.secret, deadline)
            except OSError as problem:
                reason = str(problem)
                time.sleep(0.05)
                continue
            with connection.socket:
                try:
                    sent = clock()  # read before sending, so it precedes the grant
                    connection.socket.sendall(make_frame(math.ceil(deadline - sent)))
                    while True:
                        op, header, text = connection.reply()
                        if header[-8:] == number and text == key:
                            return sent, op, header
                        if header[-8:] == number:
                            raise OSError("the answer is for another key")
                        if op == b"M" or text in (b"no_leader", b"not_active", b"auth_failed"):
                            break  # a redirect (M) or these errors: certainly not executed
                        if op == b"E":
                            raise OSError(f"the server says {text!r}")
                except OSError as problem:
                    if resendable:
                        continue
                    raise Indeterminate(str(problem))  # the acquire may have been sent: never resend it
            reason = text.decode()
            if op == b"M":
                addresses.insert(0, reason)
        raise (Indeterminate if resendable else NotExecuted)(f"no server has answered: {reason}")

    def acquire(self, key, wait, lease, budget):
        """Return the fencing token and the lease's expiry. budget is the least lease that must be left."""
        name, seconds = key.encode(), math.ceil(lease)
        if not (0 <= wait <= 255 and 0 < lease <= 250 and 0 <= budget <= seconds):
            raise NotExecuted("a duration is out of range")
        if not 1 <= len(name) <= 128 or set(name) & set(b" \r\n"):
            raise NotExecuted("the key is not allowed")
        self.owner += 1  # the acquire's ID
        owner = struct.pack(">Q", self.owner)
        sent, op, header = self.call(
            lambda left: struct.pack("cBB", b"A", left if wait else 0, seconds) + owner + name + b"\n",
            owner, name, clock() + (math.ceil(wait) or 5), False)
        if op != b"A":
            raise NotGranted("timeout" if op == b"T" else "busy")
        token, ends = struct.unpack(">Q", header[:8])[0], sent + seconds  # the grant came after the send
        if token == 0:
            raise Indeterminate("no grant has token 0")
        if ends - clock() <= budget:
            threading.Thread(target=self.release, args=(key, token)).start()
            raise Indeterminate("too little of the lease is left")
        return token, ends

    def release(self, key, token):
        number, name = struct.pack(">Q", token), key.encode()
        _, op, _ = self.call(lambda _: b"R" + number + name + b"\n", number, name, clock() + 5, True)
        return op == b"R"


def report(client, tickets, request):
    """Execute one JSON request of the conformance kit, and print the answer."""
    do, ticket = request["do"], tickets.get(request.get("ticket"))
    try:
        if do == "acquire" and "extend" not in request:
            token, ends = client.acquire(request["key"], request["wait"], request["lease"], request["budget"])
            tickets[request["id"]] = request["key"], token, ends
            answer = {"result": "granted", "token": str(token)}
        elif do == "release" and ticket:
            done = client.release(*ticket[:2])
            answer = {"result": "released"} if done else {"result": "not_granted", "reason": "not_held"}
        elif do == "held":
            answer = {"result": "held" if clock() < ticket[2] else "not_held"}
        else:
            answer = {"result": "ok" if do in ("open", "close") and "ca" not in request else "unsupported"}
    except (NotGranted, NotExecuted, Indeterminate) as error:
        answer = {"result": error.result, "reason": str(error)}
    print(json.dumps({"id": request["id"], **answer}) + "\n", end="", flush=True)  # one write, so threads do not interleave


client, tickets = None, {}
for line in sys.stdin:
    request = json.loads(line)
    if request["do"] == "open":
        client = Client(request["addresses"], request.get("secret", "").encode())
    threading.Thread(target=report, args=(client, tickets, request), daemon=True).start()
