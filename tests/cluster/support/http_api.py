"""A client of the JSON API for tests. It checks every reply and event against docs/openapi.json,
more strictly than the file asks: a member that the file does not name is a failure."""
import collections
import functools
import http.client
import json
import os
import ssl
import time
import urllib.parse

import jsonschema

from harness import check, wait_until

HTTP = ["--http", "127.0.0.1:0"]
OPENAPI_PATH = os.path.join(os.path.dirname(__file__), "../../../docs/openapi.json")

Response = collections.namedtuple("Response", "status json body headers")


def port_of(node):
    return int(wait_until(node.status, "the node answers")["http_address"].rsplit(":", 1)[1])


def as_json_schema(names):
    if "properties" in names and names.get("type") == "object":
        names["additionalProperties"] = False
    if names.get("nullable") is True:
        names["type"] = [names["type"], "null"]
    return names


@functools.cache
def openapi():
    with open(OPENAPI_PATH, encoding="utf-8") as file:
        return json.load(file, object_hook=as_json_schema)


def check_schema(value, schema):
    if len(value.get("outcomes", ())) > 100:  # the validator needs a second for 10,000
        value = {**value, "outcomes": value["outcomes"][:100]}
    validator = jsonschema.Draft4Validator({**schema, "components": openapi()["components"]})
    error = next(validator.iter_errors(value), None)
    check(error is None, f"against the OpenAPI file: {error and error.message[:300]}")


def named(schema):
    return {"$ref": f"#/components/schemas/{schema}"}


class HttpApi:
    """One connection, with TLS and the token file's root unless `tls` is False."""

    def __init__(self, node, token_file, tls=True, ca_file=None, timeout_s=30):
        with open(token_file, encoding="ascii") as file:
            self.token = file.readline().strip()
        if tls:
            context = ssl.create_default_context(cafile=ca_file or token_file)
            self.connection = http.client.HTTPSConnection("localhost", port_of(node),
                                                          timeout=timeout_s, context=context)
        else:
            self.connection = http.client.HTTPConnection("127.0.0.1", port_of(node), timeout_s)
        self.asked = None
        self.stream = None

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()

    def close(self):
        if self.stream:
            self.stream.close()
        self.connection.close()

    def send(self, method, verb, body=None, headers=None):
        """A header whose value is None is left out."""
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": "application/json",
                   **(headers or {})}
        self.asked = method.lower(), "/v1/" + verb.split("?")[0]
        self.connection.request(method, f"/v1/{verb}", body,
                                {name: value for name, value in headers.items() if value})

    def send_post(self, verb, **params):
        self.send("POST", verb, json.dumps(params, default=bytes.decode).encode())

    def receive(self):
        """The Response; of a stream only its head."""
        response = self.connection.getresponse()
        if response.headers["Content-Type"] == "text/event-stream":
            self.stream = response
            return Response(response.status, None, b"", response.headers)
        body = response.read()
        check(response.headers["Content-Type"] == "application/json", f"not JSON: {body[:200]}")
        operation = openapi()["paths"].get(self.asked[1], {}).get(self.asked[0])
        if operation:
            responses = operation["responses"]
            described = responses.get(str(response.status), responses["default"])
            check_schema(json.loads(body), described["content"]["application/json"]["schema"])
        elif response.status != 200:
            check_schema(json.loads(body), named("Error"))
        return Response(response.status, json.loads(body), body, response.headers)

    def ask(self, method, verb, body=None, headers=None):
        self.send(method, verb, body, headers)
        return self.receive()

    def post(self, verb, **params):
        self.send_post(verb, **params)
        return self.receive()

    def index(self):
        """The `index` of a new reply, for a release."""
        return self.get("count").json["index"]

    def get(self, verb, headers=None, **params):
        return self.ask("GET", f"{verb}?{urllib.parse.urlencode(params)}", headers=headers)

    def event(self):
        """The stream's next event as (name, id, data), or None at its end."""
        fields, end_s = {}, time.monotonic() + 30
        while (line := self.stream.readline().decode()) != "\n" or "data" not in fields:
            if not line:
                return None
            check(time.monotonic() < end_s, "only keep-alives for 30 s")
            name, _, value = line.rstrip("\n").partition(": ")
            fields[name] = value
        data = json.loads(fields["data"])
        schemas = {"changes": "Changes", "lease": "Owners",
                   "end": "Error" if "error" in data else "ListAgain"}
        check_schema(data, named(schemas[fields["event"]]))
        return fields["event"], fields.get("id"), data
