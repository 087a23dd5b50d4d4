"""A stand-in for the few routes of the Kubernetes API that DeerFlow's provisioner calls.

A Pod is pending until it has been read once, and a deleted one keeps its name for a while, as a
terminating Pod does. Each Service has a port on loopback, which answers while its Pod runs.
"""
import contextlib
import http.server
import json
import re
import threading
import urllib.parse
import uuid

TERMINATING_READS = 3


@contextlib.contextmanager
def serving(handler):
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        try:
            yield server
        finally:
            server.shutdown()


class Handler(http.server.BaseHTTPRequestHandler):
    def serve(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        path = urllib.parse.urlsplit(self.path).path
        if (answer := self.server.answer(self.command, path, json.loads(body or "{}"))) is None:
            return
        data = json.dumps(answer[1]).encode()
        self.send_response(answer[0])
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(data)))
        self.end_headers()
        self.wfile.write(data)

    do_GET = do_POST = do_DELETE = serve

    def log_message(self, *_):
        pass


class KubernetesApi(contextlib.ExitStack):
    def __enter__(self):
        self.pods, self.services, self.terminating = {}, {}, {}
        self.created_count = 0
        self.fails_to_read_pods = False
        self.lock = threading.Lock()
        server = self.enter_context(serving(Handler))
        server.answer = self.answer
        self.url = f"http://127.0.0.1:{server.server_port}"
        return self

    def live_pods(self):
        with self.lock:
            return {name: pod for name, pod in self.pods.items() if name not in self.terminating}

    def answer(self, method, path, body):
        kind, name = re.fullmatch(r"/api/v1/namespaces/[^/]+/?(\w*)/?(.*)", path).groups()
        with self.lock:
            if not kind:
                return 200, {"metadata": {"uid": "namespace-uid"}}
            objects = {"pods": self.pods, "services": self.services}[kind]
            if method == "POST":
                return self.create(objects, body)
            if not name:
                return 200, {"items": list(objects.values())}
            if kind == "pods" and method == "GET":
                return self.read_pod(name)
            if name not in objects:
                return 404, {}
            if method == "GET":
                return 200, objects[name]
            if kind == "pods":
                self.terminating.setdefault(name, TERMINATING_READS)
                return 200, objects[name]
            return 200, objects.pop(name)

    def create(self, objects, body):
        name = body["metadata"]["name"]
        if not re.fullmatch("[a-z][a-z0-9-]{0,61}[a-z0-9]", name):
            return 422, {}
        if name in objects:
            return 409, {}
        body["metadata"]["uid"] = uuid.uuid4().hex
        if objects is self.pods:
            body["status"] = {"phase": "Pending"}
            self.created_count += 1
        else:
            port = self.enter_context(serving(Handler))
            port.answer = lambda *_: self.answer_as_pod(name.removesuffix("-svc"))
            body["spec"]["ports"][0]["nodePort"] = port.server_port
        objects[name] = body
        return 201, body

    def read_pod(self, name):
        if self.fails_to_read_pods:
            return 500, {}
        if name in self.terminating:
            self.terminating[name] -= 1
            if not self.terminating[name]:
                del self.terminating[name], self.pods[name]
        if name not in self.pods:
            return 404, {}
        pod = self.pods[name]
        self.pods[name] = {**pod, "status": {"phase": "Running"}}
        return 200, pod

    def answer_as_pod(self, name):
        pod = self.live_pods().get(name)
        is_running = pod and pod["status"]["phase"] == "Running"
        return (200, pod["metadata"]["uid"]) if is_running else None
