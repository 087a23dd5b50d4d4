"""Renders the Helm chart with Helm's library, and checks what the values give."""
import base64
import contextlib
import http.server
import json
import pathlib
import runpy
import shutil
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
    "extraArgs": ["--connections-max=4096"],
    "redis": {"enabled": True, "plaintext": True},
    "monitoring": {"podMonitor": True, "alerts": True, "labels": {"release": "prometheus"}},
    "networkPolicy": {"enabled": True, "clients": [{"namespaceSelector": {}}]},
}
USUAL = {
    "podLabels": {"team": "core"},
    "podAnnotations": {"example.org/scrape": "true"},
    "nodeSelector": {"pool": "stable"},
    "tolerations": [{"operator": "Exists"}],
    "priorityClassName": "high",
    "imagePullSecrets": [{"name": "registry"}],
    "affinity": {"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [
        {"weight": 1, "preference": {}}]}},
    "topologySpreadConstraints": [
        {"maxSkew": 1, "topologyKey": "rack", "whenUnsatisfiable": "DoNotSchedule"}],
    "podSecurityContext": {"runAsUser": 7, "runAsGroup": 0},
    "securityContext": {"readOnlyRootFilesystem": False},
    "volumes": [{"name": "tls", "secret": {"secretName": "ours"}}],
    "volumeMounts": [{"name": "tls", "mountPath": "/tls"}],
    "env": {"TZ": "UTC", "ZONE": {"valueFrom": {"fieldRef": {"fieldPath": "spec.nodeName"}}}},
    "updateStrategy": {"type": "OnDelete"},
}
BAD_VALUES = [
    ("podLabels.team", 1), ("podLabels", {"app.kubernetes.io/name": "x"}), ("env.POD_IP", "x"),
    ("env.TZ", {}), ("fullnameOverride", "a.b"), ("affinity.node", {}), ("upgradeCheck", "no"),
    ("updateStrategy.type", "Recreate"),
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


def run_helm(decoder, values, release="tenure", chart=CHART, server=None):
    done = subprocess.run([decoder, "--chart", chart, release, *filter(None, [server])], text=True,
                          input=json.dumps({"image": f"tenure:{VERSION}", **values}),
                          capture_output=True)
    if done.returncode != 0:
        raise Refused(done.stderr)
    return done.stdout


def render(decoder, *arguments, **keywords):
    path = decoder.with_name("rendered.yaml")
    path.write_text(run_helm(decoder, *arguments, **keywords))
    objects = decode(decoder, path)
    for name, item in objects.items():
        assert item["metadata"].pop("namespace", None) == NAMESPACE, f"{name} has no namespace"
    return objects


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
    for volume in pod.get("volumes", []):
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
    values = {"existingSecret": "tenure-bootstrap", "upgradeCheck": False}
    plain = decode(decoder, manifests / "voters.yaml")
    assert render(decoder, values) == plain, "voters.yaml differs from the chart"
    values["redis"] = {"enabled": True, "plaintext": True, "existingSecret": "tenure-redis"}
    plain |= decode(decoder, manifests / "redis/service.yaml")
    plain["StatefulSet/tenure"] = patched(plain["StatefulSet/tenure"], redis_patch)
    assert render(decoder, values) == plain, "the Redis overlay differs from the chart"


def check_values(decoder):
    objects = render(decoder, EVERYTHING, "jobs")
    voters = objects["StatefulSet/jobs-tenure"]["spec"]
    pod = voters["template"]["spec"]
    [node] = pod["containers"]
    check_restricted(pod)
    job = objects["Job/jobs-tenure-check"]
    check_restricted(job["spec"]["template"]["spec"])
    assert job["metadata"]["annotations"]["helm.sh/hook"] == "pre-upgrade"
    assert pod["volumes"][0] == {"name": "socket", "emptyDir": {"medium": "Memory"}}
    assert voters["replicas"] == 5
    assert objects["PodDisruptionBudget/jobs-tenure"]["spec"]["minAvailable"] == 4
    join = ",".join(f"jobs-tenure-{n}.jobs-tenure.$(POD_NAMESPACE).svc:7420" for n in range(5))
    assert set(node["command"]) >= {
        "--bootstrap-expect=5", f"--join={join}", "--connections-max=4096"}
    for container in node, *pod["initContainers"]:
        assert container["image"] == EVERYTHING["image"]
        assert container["resources"] == {"requests": {"cpu": "1", "memory": "1Gi"},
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


def node_of(objects):
    return objects["StatefulSet/tenure"]["spec"]["template"]["spec"]["containers"][0]


def check_usual_values(decoder):
    objects = render(decoder, USUAL)
    voters, job = objects["StatefulSet/tenure"]["spec"], objects["Job/tenure-check"]["spec"]
    for template in job["template"], voters["template"]:
        pod = template["spec"]
        assert selects(USUAL["podLabels"], template)
        assert USUAL["podAnnotations"].items() <= template["metadata"]["annotations"].items()
        for key in "nodeSelector", "tolerations", "priorityClassName", "imagePullSecrets":
            assert pod[key] == USUAL[key], key
        assert pod["affinity"]["nodeAffinity"] == USUAL["affinity"]["nodeAffinity"]
        assert pod["securityContext"].items() > USUAL["podSecurityContext"].items()
        for container in pod["containers"] + pod.get("initContainers", []):
            assert container["securityContext"].items() > USUAL["securityContext"].items()
    pod, node = voters["template"]["spec"], node_of(objects)
    assert "podAntiAffinity" in pod["affinity"]
    assert pod["topologySpreadConstraints"] == [
        {**USUAL["topologySpreadConstraints"][0], "labelSelector": voters["selector"]}]
    assert pod["volumes"][-1:] == USUAL["volumes"]
    assert node["volumeMounts"][-1:] == USUAL["volumeMounts"]
    assert node["env"][-2:] == [{"name": "TZ", "value": "UTC"},
                                {"name": "ZONE", **USUAL["env"]["ZONE"]}]
    assert voters["updateStrategy"] == USUAL["updateStrategy"]
    # With `rollingUpdate: null`, server-side apply keeps the partition, which OnDelete forbids.
    assert "rollingUpdate" not in run_helm(decoder, USUAL)
    assert job["template"]["spec"]["containers"][0]["args"][0] == "OnDelete"
    for key, name in ("nameOverride", "jobs-locks"), ("fullnameOverride", "locks"):
        renamed = render(decoder, {**EVERYTHING, key: "locks"}, "jobs")
        assert all(item["metadata"]["name"].startswith(name) for item in renamed.values())
        assert "jobs-tenure" not in json.dumps(renamed)
    assert "set only one" in refusal(decoder, {**EVERYTHING, **USUAL})


def check_own_anti_affinity(decoder):
    """The Job may run beside a voter, since there may be no other host."""
    for selector in ({"matchLabels": {"app": "locks"}},
                     {"matchExpressions": [{"key": "app", "operator": "Exists"}]}):
        terms = [{"topologyKey": "kubernetes.io/hostname", "labelSelector": selector}]
        objects = render(decoder, {"podLabels": {"app": "locks", "team": "core"}, "affinity": {
            "podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": terms}}})
        assert objects["Job/tenure-check"]["spec"]["template"]["metadata"]["labels"] == {
            "app.kubernetes.io/name": "tenure.check", "team": "core"}


def check_older_values(decoder):
    """Values that Helm stored for chart 0.5.0 give pods that Kubernetes and tenured accept."""
    for limit, request in ("512Mi", "512Mi"), ("1G", "1G"), (2e8, "200M"), ("2.5Gi", "2Gi"):
        node = node_of(render(decoder, {"resources": {"limits": {"memory": limit}}}))
        assert node["resources"]["requests"]["memory"] == request, node["resources"]
    assert node_of(render(decoder, {"resources": None}))["resources"] == {}
    node = node_of(render(decoder, {"extraArgs": ["--api-names=a.example"]}))
    [names] = [word for word in node["command"] if word.startswith("--api-names=")]
    assert "=tenure-api," in names and names.endswith(",a.example")
    # --reuse-values takes the older chart's defaults too, so all newer values are missing.
    missing = dict.fromkeys([*USUAL, "upgradeCheck", "ipv6", "nameOverride", "fullnameOverride"])
    values = {"existingSecret": "ours"}
    assert render(decoder, values | missing) == render(decoder, values)
    empty = {"placement": dict.fromkeys(["nodeSelector", "tolerations", "priorityClassName"])}
    assert render(decoder, values | empty) == render(decoder, values)


def check_network_policy(decoder):
    """Kubernetes lets everybody through a rule with an empty `from`, so there must be none."""
    for peers, ports in (({}, [{7420}, {7421}, {7420, 7421, 7422, 6379}, {7421}]),
                         ({"clients": [], "monitors": []}, [{7420}, {7421}])):
        values = {"redis": {"enabled": True, "plaintext": True},
                  "networkPolicy": {"enabled": True, **peers}}
        objects = render(decoder, values)
        rules = objects["NetworkPolicy/tenure"]["spec"]["ingress"]
        assert [{port["port"] for port in rule["ports"]} for rule in rules] == ports
        assert all(rule["from"] for rule in rules)
        assert selects(rules[1]["from"][0]["podSelector"]["matchLabels"],
                       objects["Job/tenure-check"]["spec"]["template"])


def check_two_releases(decoder):
    ours, theirs = (render(decoder, EVERYTHING, name) for name in ("jobs", "tenure"))
    assert not set(ours) & set(theirs)
    for name, item in ours.items():
        if item["kind"] not in ("Secret", "PrometheusRule", "Job"):
            selector = item["spec"].get("selector") or item["spec"]["podSelector"]
            labels = selector.get("matchLabels", selector)
            assert selects(labels, ours["StatefulSet/jobs-tenure"]["spec"]["template"]), name
            assert not selects(labels, ours["Job/jobs-tenure-check"]["spec"]["template"]), name
            assert not selects(labels, theirs["StatefulSet/tenure"]["spec"]["template"]), name


def check_bad_values(decoder):
    assert "redis.plaintext=true" in refusal(decoder, {"redis": {"enabled": True}})
    with_tls = {"redis": {"enabled": True},
                "extraArgs": ["--redis-tls-cert=/tls/tls.crt", "--redis-tls-key=/tls/tls.key"]}
    assert "--redis-plaintext" not in str(render(decoder, with_tls))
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
    for path, kind, plural in (("/api/v1", "Secret", "secrets"),
                               ("/apis/apps/v1", "StatefulSet", "statefulsets"),
                               ("/apis/networking.k8s.io/v1", "NetworkPolicy", "networkpolicies")):
        pages[path] = {"resources": [{"name": plural, "kind": kind, "namespaced": True}]}
        items = [item for item in objects.values() if item["kind"] == kind]
        listing = f"{path}/namespaces/{NAMESPACE}/{plural}"
        pages[listing] = {"kind": f"{kind}List", "items": items}
        pages |= {f"{listing}/{item['metadata']['name']}": item for item in items}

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
    values = {"redis": {"enabled": True, "plaintext": True}}
    installed = render(decoder, values)
    assert secrets_of(render(decoder, values)) != secrets_of(installed)
    assert "immutable" not in installed["Secret/tenure-bootstrap"]
    installed["Secret/tenure-bootstrap"]["immutable"] = True  # as 0.5.0 made it
    with api_server(installed) as url:
        assert render(decoder, values, server=url) == installed
        assert "voters: tenure was not" in refusal(decoder, {"voters": 5}, server=url)


def check_upgrade_of_running_voters(decoder):
    """The Job learns how many are ready, and they keep their name."""
    installed = render(decoder, {})
    voters = installed["StatefulSet/tenure"]
    voters["status"]["readyReplicas"] = 2
    voters["metadata"]["annotations"] = {"meta.helm.sh/release-name": "tenure"}
    renamed = {"fullnameOverride": "locks"}
    with api_server(installed) as url:
        assert "a new, empty cluster" in refusal(decoder, renamed, server=url)
        render(decoder, renamed | {"upgradeCheck": False}, server=url)
        render(decoder, renamed, "other", server=url)
        pod = render(decoder, {}, server=url)["Job/tenure-check"]["spec"]["template"]["spec"]
        assert pod["containers"][0]["env"] == [{"name": "READY_PODS", "value": "2"}]


def check_package(decoder, alerts):
    """The release's archive and a copy of the directory render, and have the current alerts."""
    assert f"\nversion: {VERSION}\nappVersion: {VERSION}\n" in (CHART / "Chart.yaml").read_text()
    archive = decoder.with_name("tenure.tgz")
    archive.write_bytes(RELEASE_SCRIPT["make_chart"]())
    values = {**EVERYTHING, "existingSecret": "ours", "redis": {}}
    objects = render(decoder, values, chart=archive)
    copy = shutil.copytree(CHART, decoder.with_name("copy"), symlinks=True)
    assert objects == render(decoder, values, chart=copy)
    assert objects["PrometheusRule/tenure"]["spec"] == alerts, \
        "run: cp deploy/prometheus/alerts.yml deploy/helm/tenure"
