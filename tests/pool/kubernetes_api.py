"""A stand-in for the few routes of the Kubernetes API that DeerFlow's provisioner calls.

A Pod is pending until it has been read once, and a deleted one keeps its name for some seconds,
with a deletionTimestamp. Deletions and patches honour their preconditions. Each Service has a port
on loopback, which answers while its Pod runs.
"""
import contextlib
import http.server
import json
import re
import threading
import time
import urllib.parse
import uuid

TERMINATION_S = 3
RUNNING = {"phase": "Running"}
CRASH_LOOP = {"phase": "Running", "containerStatuses": [{
    "name": "sandbox", "image": "any", "imageID": "", "ready": False, "restartCount": 2,
    "state": {"waiting": {"reason": "CrashLoopBackOff"}}}]}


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

    do_GET = do_POST = do_PATCH = do_DELETE = serve

    def log_message(self, *_):
        pass


class KubernetesApi(contextlib.ExitStack):
    def __enter__(self):
        self.pods, self.services, self.terminating = {}, {}, {}
        self.created_count = 0
        self.fails_to_read_pods = False
        self.started_status = RUNNING  # of the Pods that start from now on
        self.lock = threading.Lock()
        server = self.enter_context(serving(Handler))
        server.answer = self.answer
        self.url = f"http://127.0.0.1:{server.server_port}"
        return self

    def live_pods(self):
        with self.lock:
            return {name: pod for name, pod in self.pods.items() if name not in self.terminating}

    def evict(self, name, seconds=0):
        with self.lock:
            self.terminate(name, seconds)

    def terminate(self, name, seconds):
        self.terminating.setdefault(name, time.monotonic() + seconds)
        self.pods[name]["metadata"]["deletionTimestamp"] = "2000-01-01T00:00:00Z"

    def answer(self, method, path, body):
        kind, name = re.fullmatch(r"/api/v1/namespaces/[^/]+/?(\w*)/?(.*)", path).groups()
        with self.lock:
            for ended in [one for one, end in self.terminating.items() if end <= time.monotonic()]:
                del self.terminating[ended], self.pods[ended]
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
            if method == "PATCH":
                return self.patch(objects[name], body["metadata"])
            return self.delete(objects, name, body.get("preconditions", {}))

    def patch(self, target, changes):
        metadata = target["metadata"]
        if changes.get("uid", metadata["uid"]) != metadata["uid"]:
            return 422, {}
        metadata.setdefault("annotations", {}).update(changes["annotations"])
        metadata["resourceVersion"] = uuid.uuid4().hex
        return 200, target

    def delete(self, objects, name, preconditions):
        if not preconditions.items() <= objects[name]["metadata"].items():
            return 409, {}
        if objects is self.services:
            return 200, objects.pop(name)
        self.terminate(name, TERMINATION_S)
        return 200, objects[name]

    def create(self, objects, body):
        name = body["metadata"]["name"]
        if not re.fullmatch("[a-z][a-z0-9-]{0,61}[a-z0-9]", name):
            return 422, {}
        if name in objects:
            return 409, {}
        body["metadata"].update(uid=str(uuid.uuid4()), resourceVersion=uuid.uuid4().hex)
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
        if name not in self.pods:
            return 404, {}
        pod = self.pods[name]
        if pod["status"]["phase"] == "Pending":
            self.pods[name] = {**pod, "status": self.started_status}
        return 200, pod

    def answer_as_pod(self, name):
        pod = self.live_pods().get(name)
        is_running = pod and pod["status"] == RUNNING
        return (200, pod["metadata"]["uid"]) if is_running else None
