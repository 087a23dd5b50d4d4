"""A provisioner for HttpBackend that runs nothing. It answers for its sandboxes itself."""
import json
import uuid
from http.server import BaseHTTPRequestHandler, HTTPServer
from urllib.parse import urlsplit

SANDBOXES = "/v1/namespaces/default/sandboxes"
sandboxes = {}


class Handler(BaseHTTPRequestHandler):
    @property
    def id(self):
        return urlsplit(self.path).path.removeprefix(SANDBOXES).strip("/")

    def send(self, text):
        self.send_response(200)
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text.encode())

    def do_GET(self):
        found = {"sandbox": sandboxes.get(self.id)} if self.id else {
            "sandboxes": list(sandboxes.values())}
        self.send(json.dumps({"version": 1, "namespace": "default", **found,
                              "capabilities": {"fleet": True}}))

    def do_PUT(self):
        fields = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        incarnation = uuid.uuid4().hex
        sandboxes.setdefault(self.id, {
            **fields, "id": self.id, "incarnation": incarnation, "health": "ready",
            "url": f"http://{self.headers['Host']}/{incarnation}"})
        self.do_GET()

    def do_DELETE(self):
        if self.id in sandboxes and self.path.endswith(f"={sandboxes[self.id]['incarnation']}"):
            del sandboxes[self.id]
        self.do_GET()

    def do_POST(self):
        """A turn, which is answered with its sandbox's incarnation."""
        if any(one["incarnation"] == self.id for one in sandboxes.values()):
            self.send(self.id)
        else:
            self.send_error(410)


HTTPServer(("", 8080), Handler).serve_forever()
