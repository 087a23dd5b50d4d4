"""The program in each sandbox; put yours in its place. It counts its turns in memory.

A GET is the pool's check that it is ready. `POST /?seconds=N` is a turn that takes that long.
Other sandboxes reach this port too, so whatever does or reveals anything must check the secret.
"""

import hmac
import itertools
import os
import socket
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl, urlsplit

SECRET = os.environ["SANDBOX_SECRET"].encode()
turns = itertools.count(1)


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.send_response(200)
        self.end_headers()

    def do_POST(self) -> None:
        if not hmac.compare_digest(self.headers.get("Sandbox-Secret", "").encode(), SECRET):
            self.send_error(403)
            return
        number = next(turns)
        time.sleep(float(dict(parse_qsl(urlsplit(self.path).query)).get("seconds", 0)))
        self.do_GET()
        self.wfile.write(f"turn {number} in sandbox {socket.gethostname()}\n".encode())


ThreadingHTTPServer(("", 8080), Handler).serve_forever()
