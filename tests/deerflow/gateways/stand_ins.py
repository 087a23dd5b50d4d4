"""Stand-ins for DeerFlow's sandbox and provisioner. As a program, it is a container's sandbox.

A sandbox answers each command with its incarnation, which no other sandbox has, even of the same
id. So a turn can tell whether its sandbox was replaced.
"""
import contextlib
import http.server
import ipaddress
import itertools
import json
import signal
import socket
import sys
import threading
import time
import urllib.parse
import uuid

TERMINATING_S = 3  # how long a deleted Pod keeps its name
_ADDRESSES = (str(ipaddress.ip_address("127.1.0.1") + number) for number in itertools.count())


class Refusal(Exception):
    """Its arguments are the status and the detail of an HTTP error."""


class Handler(http.server.BaseHTTPRequestHandler):
    def handle_request(self):
        length = int(self.headers.get("Content-Length", 0))
        body = json.loads(self.rfile.read(length)) if length else None
        try:
            status, answer = 200, self.server.answer(self, body)
        except Refusal as refusal:
            status, answer = refusal.args[0], {"detail": refusal.args[1]}
        with contextlib.suppress(ConnectionError):  # The gateway was killed.
            self.send_response(status)
            self.send_header("Content-Type", "application/json")
            self.end_headers()
            self.wfile.write(json.dumps(answer).encode())

    do_GET = do_POST = do_DELETE = handle_request

    def log_message(self, *_):
        pass


class Server(http.server.ThreadingHTTPServer):
    """Serves `answer(request, body)` as JSON from `start` to `stop`, or inside a `with` block."""

    request_queue_size = 128

    def __init__(self, address=("127.0.0.1", 0)):
        super().__init__(address, Handler)
        self.url = "http://{}:{}".format(*self.server_address)

    def server_bind(self):
        """Unlike that of the base class, it does not ask DNS for the address's name."""
        self.socket.bind(self.server_address)
        self.server_address = self.socket.getsockname()

    def start(self):
        threading.Thread(target=self.serve_forever, daemon=True).start()
        return self

    def stop(self):
        self.socket.shutdown(socket.SHUT_RDWR)  # This wakes the thread, which else polls slowly.
        self.shutdown()
        self.server_close()

    def __enter__(self):
        return self.start()

    def __exit__(self, *_):
        self.stop()


class Sandbox(Server):
    """A gateway either waits for a command's answer, or starts it, polls it and reads it."""

    def __init__(self, address, incarnation):
        super().__init__(address)
        self.incarnation = incarnation
        self.consoles = {"default": []}  # by session

    def answer(self, request, body):
        return {"success": True, "data": self.data(request, body or {})}

    def data(self, request, body):
        session = body.get("id") or "default"
        match request.command, request.path.split("/")[1:]:
            case "GET", ["v1", "sandbox"]:
                return {}
            case "POST", ["v1", "shell", "sessions", "create"]:
                self.consoles[session] = []
                return {"session_id": session, "working_dir": "/"}
            case "DELETE", ["v1", "shell", "sessions", session]:
                self.consoles.pop(session, None)
                return {}
            case "POST", ["v1", "shell", "exec"]:
                self.consoles[session].append({"ps1": "$", "command": body["command"],
                                               "output": self.output(body["command"])})
                if body.get("async_mode"):
                    return {"session_id": session, "command": body["command"], "status": "running"}
                return self.view(session)
            case "POST", ["v1", "shell", "wait"]:
                return {"status": "completed"}
            case "POST", ["v1", "shell", "view"]:
                return self.view(session)
        raise Refusal(404, "Not Found")

    def output(self, command):
        if "pidfd_send_signal" in command:  # DeerFlow ends the processes of a cancelled run.
            return json.dumps({"stopped": 0, "remaining": 0})
        return f"incarnation {self.incarnation}"

    def view(self, session):
        console = self.consoles[session]
        return {"session_id": session, "status": "completed", "exit_code": 0, "console": console,
                "command": console[-1]["command"], "output": console[-1]["output"]}


class Provisioner(Server):
    """Each sandbox is a Pod with a Service, and the Pod's UID is its incarnation.

    A delete removes the Service at once. The Pod keeps its name for TERMINATING_S, in which only
    `presence` shows it, and no new Pod can have that name.
    """

    def __init__(self):
        super().__init__()
        self.lock = threading.RLock()
        self.pods = {}  # id: (its Sandbox, what the provisioner reports of it)
        self.deleted = {}  # id: (incarnation, when its name is free)
        self.stopped_by = {}  # incarnation: the API key, which is the gateway's name

    def stop(self):
        super().stop()
        for server, _ in self.pods.values():
            server.stop()

    def running(self):
        with self.lock:
            return {server.incarnation for server, _ in self.pods.values()}

    def create(self, sandbox_id, max_shell_sessions=10, max_bash_sessions=50, **_):
        with self.lock:
            if sandbox_id not in self.pods:
                if self.uid(sandbox_id):
                    raise Refusal(409, "the last Pod of that name is still terminating")
                server = Sandbox((next(_ADDRESSES), 0), uuid.uuid4().hex).start()
                self.pods[sandbox_id] = server, {
                    "sandbox_id": sandbox_id, "sandbox_url": server.url, "status": "Running",
                    "container_id": server.incarnation, "service_pod_uid": server.incarnation,
                    "pod_ready": True, "sandbox_crash_looping": False, "lark_cli_broker": False,
                    "max_shell_sessions": max_shell_sessions,
                    "max_bash_sessions": max_bash_sessions}
            return self.pods[sandbox_id][1]

    def uid(self, sandbox):
        """Of the Pod that has the name, even if it is terminating; or None."""
        if sandbox in self.pods:
            return self.pods[sandbox][0].incarnation
        incarnation, free_s = self.deleted.get(sandbox, (None, 0))
        return incarnation if time.monotonic() < free_s else None

    def delete(self, sandbox, gateway):
        if sandbox in self.pods:
            server, _ = self.pods.pop(sandbox)
            server.stop()
            self.deleted[sandbox] = server.incarnation, time.monotonic() + TERMINATING_S
            self.stopped_by[server.incarnation] = gateway
        return {"ok": True, "sandbox_id": sandbox}

    def answer(self, request, body):
        path, _, query = request.path.partition("?")
        with self.lock:
            match request.command, path.split("/")[1:]:
                case "GET", ["health"]:
                    return {"status": "ok"}
                case "GET", ["api", "capabilities"]:
                    return {"lark_cli_init_image": False, "lark_cli_broker_image": False}
                case "POST", ["api", "sandboxes"]:
                    return self.create(**body)
                case "GET", ["api", "sandboxes"]:
                    return {"sandboxes": [about for _, about in self.pods.values()],
                            "count": len(self.pods)}
                case "GET", ["api", "sandboxes", sandbox] if sandbox in self.pods:
                    return self.pods[sandbox][1]
                case "GET", ["api", "sandboxes", sandbox, "presence"]:
                    uid = self.uid(sandbox)
                    return {"sandbox_id": sandbox, "exists": bool(uid), "container_id": uid}
                case "DELETE", ["api", "sandboxes", sandbox]:
                    return self.delete(sandbox, request.headers["X-API-Key"])
                case "DELETE", ["api", "sandboxes", sandbox, "recovery"]:
                    if self.uid(sandbox) not in (None, *urllib.parse.parse_qs(query)["pod_uid"]):
                        raise Refusal(409, "another Pod has that name")
                    return self.delete(sandbox, request.headers["X-API-Key"])
        raise Refusal(404, "Not Found")


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
    Sandbox(("", 8080), socket.gethostname()).serve_forever()
