"""deploy/kubernetes/gateways.yaml, as text and under Docker, with a stand-in for its provisioner.

The gateways form, roll out, replace a lost volume, scale up and down, and stop together.
"""
import concurrent.futures
import contextlib
import http.client
import json
import os
import pathlib
import re
import shutil

from kubelet import Pod, docker, wait_for

HERE = pathlib.Path(__file__).resolve().parent
API_KEY = os.urandom(32).hex()


def check_manifests(_headless, for_users, stateful_set, budget):
    """What only Kubernetes itself would act on."""
    gateways = stateful_set["spec"]
    pod = gateways["template"]["spec"]
    [container] = pod["containers"]
    assert gateways["podManagementPolicy"] == "Parallel"
    assert "clusterIP" not in for_users["spec"]
    assert budget["spec"]["maxUnavailable"] == 1
    [apart] = pod["affinity"]["podAntiAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"]
    assert apart == {"topologyKey": "kubernetes.io/hostname", "labelSelector": gateways["selector"]}
    hook_s = int(container["lifecycle"]["preStop"]["exec"]["command"][1])
    assert f"--stop-grace={pod['terminationGracePeriodSeconds'] - hook_s}s" in container["command"]
    # A node cannot see a request, and a pod that exceeds its request is the first to be evicted.
    request_mib = int(container["resources"]["requests"]["memory"].removesuffix("Mi"))
    assert f"--memory={request_mib // 2}MiB" in container["command"]


def get(address, port, path, key=None, status=200):
    with contextlib.closing(http.client.HTTPConnection(address, port, timeout=60)) as connection:
        connection.request("GET", path, headers={"Authorization": f"Bearer {key}"} if key else {})
        reply = connection.getresponse()
        text = reply.read().decode()
    assert reply.status == status, text
    return text


def start_provisioner(cluster):
    """Returns a function that lists the incarnations of its sandboxes."""
    name = docker("run", "-d", f"--label={cluster.name}", f"--network={cluster.name}",
                  "--network-alias=provisioner", cluster.image, "python3", "-c",
                  (HERE / "provisioner.py").read_text())
    address = docker("inspect", "-f", "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}",
                     name)
    return lambda: {one["incarnation"] for one in json.loads(
        get(address, 8080, "/v1/namespaces/default/sandboxes"))["sandboxes"]}


def container_of(pod):
    return pod.spec["containers"][0]


def passes(pod, probe):
    return pod.passes(container_of(pod), probe)


def start(*pods):
    for pod in pods:
        if not pod.running:
            pod.start(container_of(pod))
    for pod in pods:
        for probe in "startupProbe", "livenessProbe", "readinessProbe":
            wait_for(f"the {probe} of {pod.name}", lambda: passes(pod, probe))


def stop(*pods):
    def stop_one(pod):
        pod.run_stop_hook()
        assert pod.stop() == [0]
    with concurrent.futures.ThreadPoolExecutor() as executor:
        list(executor.map(stop_one, pods))


def turn(pod, thread, key=API_KEY, status=200):
    """Returns the incarnation of the sandbox."""
    return get(pod.address, pod.port(container_of(pod), "http"), f"/alice/{thread}", key, status)


def roles(pod):
    members = json.loads(pod.tenure("cluster", "members", "--json"))["members"]
    return sorted((member["name"], member["role"]) for member in members)


def scale_up_and_down(cluster, stateful_set, first):
    """Returns the sandbox that the fourth gateway has made."""
    fourth = Pod(cluster, stateful_set, "gateway-3")
    start(fourth)
    sandbox = turn(fourth, "scaled")
    stop(fourth)
    page = (HERE.parents[1] / "docs/gateways.md").read_text()
    removal = re.search(rf"kubectl exec {first.name} -- tenure (cluster remove .*)", page)[1]
    first.tenure(*removal.split())
    assert f"kubectl delete persistentvolumeclaim {fourth.volumes['data'].name}\n" in page
    return sandbox


def play(cluster, stateful_set):
    cluster.secrets["gateway-bootstrap"] = {"secret": os.urandom(32).hex()}
    cluster.secrets["gateway-api"] = {"key": f"{API_KEY}\n"}  # as openssl prints it
    sandboxes = start_provisioner(cluster)
    pods = [Pod(cluster, stateful_set, f"gateway-{ordinal}") for ordinal in range(3)]
    voters = [(pod.name, "voter") for pod in pods]
    pods[0].start(container_of(pods[0]))
    wait_for("the first node runs", (pods[0].volumes["socket"] / "api.sock").exists)
    assert not passes(pods[0], "startupProbe") and not passes(pods[0], "readinessProbe")
    start(*pods)
    assert roles(pods[0]) == voters
    for key in None, "wrong":
        turn(pods[0], "refused", key, status=401)
    warm = {pod.name: turn(pod, pod.name) for pod in pods}
    assert sandboxes() == set(warm.values()) and len(sandboxes()) == 3
    print("    three gateways have formed, and serve the provisioner's sandboxes for the API key")

    for ordinal in 2, 1, 0:
        stop(pods[ordinal])
        if ordinal == 1:
            shutil.rmtree(pods[ordinal].volumes["data"])
        pods[ordinal] = pods[ordinal].successor(stateful_set)
        start(pods[ordinal])
        assert (pods[ordinal].name, "voter") in roles(pods[ordinal])
    assert {thread: turn(pods[0], thread) for thread in warm} == warm
    print("    a rollout to new addresses, with one lost volume, has kept the sandboxes")

    scaled = scale_up_and_down(cluster, stateful_set, pods[0])
    wait_for("only the voters are members", lambda: roles(pods[0]) == voters)
    assert turn(pods[1], "scaled") == scaled
    print("    a fourth gateway is ready without a vote, and leaves its sandbox when it goes")

    stop(*pods)
    assert not sandboxes(), sandboxes()
    print("    no sandbox is left after all have stopped")
