"""Renders the Helm chart with Helm's library, and checks what the values give."""
import base64
import contextlib
import http.server
import json
import pathlib
import runpy
import subprocess
import threading

from kubelet import NAMESPACE, patched, selects

ROOT = pathlib.Path(__file__).resolve().parents[2]
CHART = ROOT / "deploy/helm/tenure"
RELEASE_SCRIPT = runpy.run_path(str(ROOT / "scripts/release.py"))
VERSION = RELEASE_SCRIPT["VERSION"]

EVERYTHING = {
    "image": "example.invalid:5000/tenure@sha256:" + "0" * 64,
    "imagePullSecrets": [{"name": "registry"}],
    "voters": 5,
    "storage": {"size": "10Gi", "className": "fast"},
    "resources": {"requests": {"cpu": 1}, "limits": {"memory": "1Gi"}},
    "placement": {"separateHosts": False, "nodeSelector": {"disk": "true"},
                  "tolerations": [{"key": "leases", "operator": "Exists"}],
                  "priorityClassName": "high"},
    "assignedUser": True,
    "terminationGracePeriodSeconds": 2592000,
    "extraArgs": ["--format-max=5"],
    "redis": {"enabled": True},
    "monitoring": {"podMonitor": True, "alerts": True, "labels": {"release": "prometheus"}},
    "networkPolicy": {"enabled": True, "clients": [{"namespaceSelector": {}}]},
}
BAD_VALUES = [
    ("image", ""), ("image", {"tag": "1"}), ("voters", 4), ("voters", "3"), ("voters", None),
    ("replicas", 3), ("storage.size", "4"), ("storage.class", "fast"), ("existingSecret", "A b"),
    ("resources.limits.memory", "1GB"), ("placement.nodeSelector.disk", 1),
    ("redis.enabled", "false"), ("terminationGracePeriodSeconds", 15), ("extraArgs", ["tick"]),
    ("networkPolicy.clients", [{}]), ("monitoring.podMonitor", {"enabled": True}),
    ("resources.requests.cpu", "1.2.3"), ("storage.size", "1M"),
]


class Refused(Exception):
    """What Helm says about values that it does not render."""


def decode(decoder, *paths):
    """The objects of the manifests, by KIND/NAME."""
    return {f"{item['kind']}/{item['metadata']['name']}": item
            for item in json.loads(subprocess.check_output([decoder, *paths]))}


def render(decoder, values, release="tenure", chart=CHART, server=None):
    done = subprocess.run([decoder, "--chart", chart, release, *filter(None, [server])], text=True,
                          input=json.dumps({"image": f"tenure:{VERSION}", **values}),
                          capture_output=True)
    if done.returncode != 0:
        raise Refused(done.stderr)
    path = decoder.with_name("rendered.yaml")
    path.write_text(done.stdout)
    return decode(decoder, path)


def refusal(decoder, values, **keywords):
    try:
        render(decoder, values, **keywords)
    except Refused as error:
        return str(error)
    raise AssertionError(f"not refused: {values} {keywords}")


def secrets_of(objects):
    return {item["metadata"]["name"]: {key: base64.b64decode(value).decode()
                                       for key, value in item["data"].items()}
            for item in objects.values() if item["kind"] == "Secret"}


def check_restricted(pod):
    """The rules of the `restricted` Pod Security Standard, and no security field besides."""
    ids = {"runAsUser", "runAsGroup", "fsGroup", "fsGroupChangePolicy"}
    assert not {"hostNetwork", "hostPID", "hostIPC"} & set(pod)
    for volume in pod["volumes"]:
        assert set(volume) <= {"name", "emptyDir", "secret", "persistentVolumeClaim"}, volume
    for container in pod.get("initContainers", []) + pod["containers"]:
        security = {**pod["securityContext"], **container["securityContext"]}
        assert security.get("runAsUser") != 0
        assert {key: value for key, value in security.items() if key not in ids} == {
            "runAsNonRoot": True, "seccompProfile": {"type": "RuntimeDefault"},
            "allowPrivilegeEscalation": False, "readOnlyRootFilesystem": True,
            "capabilities": {"drop": ["ALL"]}}, security
        assert not any("hostPort" in port for port in container.get("ports", []))


def check_plain_manifests(decoder, redis_patch):
    """They equal the chart, with and without the Redis port."""
    manifests = ROOT / "deploy/kubernetes"
    values = {"existingSecret": "tenure-bootstrap"}
    plain = decode(decoder, manifests / "voters.yaml")
    assert render(decoder, values) == plain, "voters.yaml differs from the chart"
    values["redis"] = {"enabled": True, "existingSecret": "tenure-redis"}
    plain |= decode(decoder, manifests / "redis/service.yaml")
    plain["StatefulSet/tenure"] = patched(plain["StatefulSet/tenure"], redis_patch)
    assert render(decoder, values) == plain, "the Redis overlay differs from the chart"


def check_values(decoder):
    objects = render(decoder, EVERYTHING, "jobs")
    voters = objects["StatefulSet/jobs-tenure"]["spec"]
    pod = voters["template"]["spec"]
    [node] = pod["containers"]
    check_restricted(pod)
    assert voters["replicas"] == 5
    assert objects["PodDisruptionBudget/jobs-tenure"]["spec"]["minAvailable"] == 4
    join = ",".join(f"jobs-tenure-{n}.jobs-tenure.$(POD_NAMESPACE).svc:7420" for n in range(5))
    assert {"--bootstrap-expect=5", f"--join={join}", "--format-max=5"} <= set(node["command"])
    for container in node, *pod["initContainers"]:
        assert container["image"] == EVERYTHING["image"]
        assert container["resources"] == {"requests": {"cpu": "1", "memory": "128Mi"},
                                          "limits": {"memory": "1Gi"}}
    for key in ("imagePullSecrets", "terminationGracePeriodSeconds", "nodeSelector", "tolerations",
                "priorityClassName"):
        assert pod[key] == {**EVERYTHING, **EVERYTHING["placement"]}[key], key
    assert "required" not in json.dumps(pod["affinity"])
    assert not {"runAsUser", "runAsGroup", "fsGroup"} & set(pod["securityContext"])
    claim = voters["volumeClaimTemplates"][0]["spec"]
    assert claim["storageClassName"] == "fast"
    assert claim["resources"]["requests"] == {"storage": "10Gi"}
    assert set(secrets_of(objects)) == {volume["secret"]["secretName"]
                                        for volume in pod["volumes"] if "secret" in volume}
    for kind in "PodMonitor", "PrometheusRule":
        assert objects[f"{kind}/jobs-tenure"]["metadata"]["labels"]["release"] == "prometheus"


def check_network_policy(decoder):
    """Kubernetes lets everybody through a rule with an empty `from`, so there must be none."""
    for peers, ports in (({}, [{7420}, {7420, 7422, 6379}, {7421}]),
                         ({"clients": [], "monitors": []}, [{7420}])):
        values = {"redis": {"enabled": True}, "networkPolicy": {"enabled": True, **peers}}
        rules = render(decoder, values)["NetworkPolicy/tenure"]["spec"]["ingress"]
        assert [{port["port"] for port in rule["ports"]} for rule in rules] == ports
        assert all(rule["from"] for rule in rules)


def check_two_releases(decoder):
    ours, theirs = (render(decoder, EVERYTHING, name) for name in ("jobs", "tenure"))
    assert not set(ours) & set(theirs)
    for name, item in ours.items():
        if item["kind"] not in ("Secret", "PrometheusRule"):
            selector = item["spec"].get("selector") or item["spec"]["podSelector"]
            labels = selector.get("matchLabels", selector)
            assert selects(labels, ours["StatefulSet/jobs-tenure"]["spec"]["template"]), name
            assert not selects(labels, theirs["StatefulSet/tenure"]["spec"]["template"]), name


def check_bad_values(decoder):
    for name, value in BAD_VALUES:
        for key in reversed(name.split(".")):
            value = {key: value}
        complaint = refusal(decoder, value)
        assert all(key in complaint for key in name.split(".")), (name, complaint)
    for release in "1st", "a.b", "a" * 46, "tenure-api":
        assert "release name" in refusal(decoder, {}, release=release)


@contextlib.contextmanager
def api_server(objects):
    """Yields the URL of as much of Kubernetes' API as `lookup` needs to find the objects."""
    pages = {}
    for path, kind in ("/api/v1", "Secret"), ("/apis/apps/v1", "StatefulSet"):
        plural = f"{kind.lower()}s"
        pages[path] = {"resources": [{"name": plural, "kind": kind, "namespaced": True}]}
        pages |= {f"{path}/namespaces/{NAMESPACE}/{plural}/{item['metadata']['name']}": item
                  for item in objects.values() if item["kind"] == kind}

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            page = pages.get(self.path.partition("?")[0])
            self.send_response_only(200 if page else 404)
            self.send_header("Content-Type", "application/json")
            self.end_headers()
            self.wfile.write(json.dumps(page).encode())

    with http.server.HTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()


def check_upgrade(decoder):
    """Each installation draws its secrets. An upgrade keeps them, and the number of voters."""
    values = {"redis": {"enabled": True}}
    installed = render(decoder, values)
    assert secrets_of(render(decoder, values)) != secrets_of(installed)
    with api_server(installed) as url:
        assert render(decoder, values, server=url) == installed
        assert "voters: tenure was not" in refusal(decoder, {"voters": 5}, server=url)


def check_package(decoder, alerts):
    """The release's archive renders, and has the alerts, which are a link in the checkout."""
    assert f"\nversion: {VERSION}\nappVersion: {VERSION}\n" in (CHART / "Chart.yaml").read_text()
    archive = decoder.with_name("tenure.tgz")
    archive.write_bytes(RELEASE_SCRIPT["make_chart"]())
    values = {**EVERYTHING, "existingSecret": "ours", "redis": {}}
    objects = render(decoder, values, chart=archive)
    assert objects == render(decoder, values)
    assert objects["PrometheusRule/tenure"]["spec"] == alerts
