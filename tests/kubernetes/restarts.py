"""No documented step stops a voter while another one is down.

The manifests and the manual are checked as text. deploy/kubernetes/restart runs against this file
in the role of `kubectl`, which models three voters on four hosts, and their disruption budget.
test_hooks.py runs the preStop hook and the upgrade check.
"""
import json
import os
import pathlib
import re
import subprocess
import sys

ROOT = pathlib.Path(__file__).resolve().parents[2]
PODS = ["tenure-2", "tenure-1", "tenure-0"]

# These cut the preStop hook short, or do not ask the budget.
UNSAFE = re.compile(r"kubectl\b.*--(force|now|grace-period|disable-eviction)")


def check_manifests(headless, for_clients, stateful_set, budget):
    voters = stateful_set["spec"]
    assert voters["updateStrategy"] == {"type": "RollingUpdate", "rollingUpdate": {"partition": 0}}
    assert budget["spec"]["minAvailable"] == voters["replicas"] - 1
    [node] = voters["template"]["spec"]["containers"]
    assert node["readinessProbe"]["httpGet"]["path"] == "/readyz?voter"
    assert "--redundant" in node["lifecycle"]["preStop"]["exec"]["command"][-1]
    assert voters["template"]["spec"]["terminationGracePeriodSeconds"] == 120
    assert "clusterIP" not in for_clients["spec"]

    # Kubernetes refuses to change these, so they must stay as every release has had them.
    assert (headless["metadata"]["name"], headless["spec"]["clusterIP"]) == ("tenure", "None")
    assert (voters["serviceName"], voters["podManagementPolicy"]) == ("tenure", "Parallel")
    assert voters["selector"] == {"matchLabels": {"app.kubernetes.io/name": "tenure"}}
    assert voters["volumeClaimTemplates"] == [{"metadata": {"name": "data"}, "spec": {
        "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "4Gi"}}}}]


def check_manual():
    for page in (ROOT / "README.md", ROOT / "CHANGELOG.md", *(ROOT / "docs").glob("*.md")):
        for block in re.findall(r"^```\w*\n(.*?)^```", page.read_text(), re.M | re.S):
            assert not UNSAFE.search(block), (page, block)


def restart(folder, down=(), broken=(), further=(), arguments=()):
    """Returns the script's exit code and the pods that it stopped. Broken pods never get ready,
    nor do the further ones of `kubectl scale`."""
    state = folder / "pods.json"
    state.write_text(json.dumps({"down": down, "broken": broken, "further": further,
                                 "stopped": []}))
    for name, body in (("kubectl", f'exec "{sys.executable}" -BS "{__file__}" "{state}" "$@"'),
                       ("sleep", '[ -z "$GIVE_UP" ] || [ "$1" != 2 ] || exit 9')):
        (folder / name).write_text(f"#!/bin/sh\n{body}\n")
        (folder / name).chmod(0o755)
    environment = {**os.environ, "PATH": f"{folder}:{os.environ['PATH']}",
                   "GIVE_UP": "yes" if broken else ""}
    done = subprocess.run([ROOT / "deploy/kubernetes/restart", *arguments], env=environment,
                          capture_output=True, timeout=300)
    return done.returncode, json.loads(state.read_text())["stopped"]


def check_script(folder):
    assert restart(folder) == (0, PODS)
    assert restart(folder, down=PODS[2:]) == (0, [PODS[2], *PODS[:2]])
    assert restart(folder, down=PODS[:1], arguments=["-n", "team", PODS[1]]) == (1, [])
    assert restart(folder, down=PODS) == (0, PODS)
    assert restart(folder, further=["tenure-3"]) == (0, ["tenure-3", *PODS])
    assert restart(folder, further=["tenure-3", "tenure-4"]) == (1, [])
    assert restart(folder, arguments=["tenure-7"]) == (1, [])
    assert restart(folder, arguments=["-s", "tenure", "-n", "team", PODS[1]]) == (0, [PODS[1]])
    assert restart(folder, arguments=["-s", "absent"]) == (1, [])
    code, evicted = restart(folder, broken=PODS)
    assert code != 0 and evicted == PODS[:1], (code, evicted)


def kubectl(path, line):
    state = json.loads(path.read_text())
    pods = sorted(PODS + state["further"])
    pod = next((name for name in pods if name in line), None)
    running = set(PODS) - set(state["down"])
    ready = running if len(running) >= 2 else set()

    def stop():
        state["stopped"].append(pod)
        state["down"] = list(set(state["down"]) - {pod} | {pod} & set(state["broken"]))
        path.write_text(json.dumps(state))

    if line == f"create --raw /api/v1/namespaces/team/pods/{pod}/eviction -f -":
        assert json.load(sys.stdin)["metadata"]["name"] == pod
        if len(ready - {pod}) < 2:
            sys.exit("the disruption budget does not allow it")
        stop()
    elif line.startswith(f"-n team delete pod {pod} "):
        assert pod not in ready
        stop()
    elif line.startswith("get statefulset tenure "):
        print("team")
    elif line.startswith("-n team get statefulset tenure "):
        print('{"command":["tenured","--bootstrap-expect=3"]}')
    elif line.startswith("-n team get pods "):
        print(*pods)
    elif line.startswith("-n team get pod "):
        fields = {"uid": state["stopped"].count(pod), "status": pod in ready,
                  "deletionTimestamp": "", "nodeName": "host" if pod in pods[:4] else ""}
        if pod:
            print(*(fields[name] for name in re.findall(r"(\w+)}", line)), sep="/")
    else:
        assert line == "-n team get poddisruptionbudget tenure", line


if __name__ == "__main__":
    kubectl(pathlib.Path(sys.argv[1]), " ".join(sys.argv[2:]))
