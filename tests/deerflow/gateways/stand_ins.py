"""Stand-ins for DeerFlow's sandbox and provisioner. As a program, it is a container's sandbox.

A sandbox answers each command with its incarnation, which no other sandbox has, even of the same
id. So a turn can tell whether its sandbox was replaced.
"""
import contextlib
import http.server
import json
import signal
import socket
import sys
import threading
import uuid


class Handler(http.server.BaseHTTPRequestHandler):
    def handle_request(self):
        length = int(self.headers.get("Content-Length", 0))
        body = json.loads(self.rfile.read(length)) if length else None
        answer = self.server.answer(self, body)
        with contextlib.suppress(ConnectionError):  # The gateway was killed.
            self.send_response(404 if answer is None else 200)
            self.send_header("Content-Type", "application/json")
            self.end_headers()
            self.wfile.write(json.dumps(answer).encode())

    do_GET = do_POST = do_DELETE = handle_request

    def log_message(self, *_):
        pass


class Server(http.server.ThreadingHTTPServer):
    """Serves `answer(request, body)` inside a `with` block: JSON, or None for 404."""

    request_queue_size = 128

    def __init__(self, address=("127.0.0.1", 0)):
        super().__init__(address, Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"

    def __enter__(self):
        threading.Thread(target=self.serve_forever, daemon=True).start()
        return self

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()


def sandbox_reply(incarnation):
    return {"success": True, "data": {"session_id": "1", "command": "", "status": "completed",
                                      "output": f"incarnation {incarnation}", "exit_code": 0}}


class Sandbox(Server):
    def answer(self, request, body):
        return sandbox_reply(socket.gethostname())


class Provisioner(Server):
    def __init__(self):
        super().__init__()
        self.sandboxes = {}  # id: incarnation
        self.stopped_by = {}  # incarnation: the API key, which is the gateway's name

    def create(self, sandbox):
        return self.describe(sandbox, self.sandboxes.setdefault(sandbox, uuid.uuid4().hex))

    def describe(self, sandbox, incarnation):
        return {"sandbox_id": sandbox, "sandbox_url": f"{self.url}/{incarnation}",
                "status": "Running"}

    def running(self):
        return set(dict(self.sandboxes).values())

    def answer(self, request, body):
        sandboxes = dict(self.sandboxes)
        first, *rest = request.path.split("/")[1:]
        if first != "api":
            return sandbox_reply(first) if first in sandboxes.values() else None
        if request.command == "POST":
            return self.create(body["sandbox_id"])
        if rest == ["sandboxes"]:
            return {"sandboxes": [self.describe(*pair) for pair in sandboxes.items()]}
        if (sandbox := rest[-1]) not in sandboxes:
            return None
        if request.command == "DELETE":
            self.stopped_by[sandboxes[sandbox]] = request.headers["X-API-Key"]
            self.sandboxes.pop(sandbox, None)
        return self.describe(sandbox, sandboxes[sandbox])


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
    Sandbox(("", 8080)).serve_forever()
