"""No documented step stops a voter while another one is down.

The manifests and the manual are checked as text. deploy/kubernetes/restart runs against this file
in the role of `kubectl`, which models three pods and a disruption budget of one.
"""
import json
import os
import pathlib
import re
import subprocess
import sys

ROOT = pathlib.Path(__file__).resolve().parents[2]
PODS = ["tenure-0", "tenure-1", "tenure-2"]

# These delete pods without asking the budget; `rollout status` refuses the OnDelete strategy.
UNSAFE = re.compile(r"kubectl\b.*\b(delete (pods?|po|statefulset|sts)|rollout|scale)\b"
                    r"|--disable-eviction")


def check_manifests(voters, patch):
    for stateful_set in voters["StatefulSet"], patch["StatefulSet"]:
        strategy = stateful_set["spec"].get("updateStrategy")
        assert strategy == {"type": "OnDelete", "rollingUpdate": None}, strategy
    assert voters["PodDisruptionBudget"]["spec"]["maxUnavailable"] == 1
    [node] = voters["StatefulSet"]["spec"]["template"]["spec"]["containers"]
    assert node["readinessProbe"]["httpGet"]["path"] == "/readyz?voter"


def check_manual():
    for page in (ROOT / "README.md", *(ROOT / "docs").glob("*.md")):
        for block in re.findall(r"^```\w*\n(.*?)^```", page.read_text(), re.M | re.S):
            assert not UNSAFE.search(block), (page, block)
            if re.search(r"kubectl (patch|set \w+) statefulset", block):
                assert "deploy/kubernetes/restart" in block, (page, block)


def restart(folder, down=(), broken=(), arguments=()):
    """Returns the script's exit code and the pods that it evicted. Broken pods never get ready."""
    state = folder / "pods.json"
    state.write_text(json.dumps({"down": list(down), "broken": list(broken), "evicted": []}))
    for name, body in (("kubectl", f'exec "{sys.executable}" -BS "{__file__}" "{state}" "$@"'),
                       ("sleep", '[ -z "$GIVE_UP" ] || exit 9')):
        (folder / name).write_text(f"#!/bin/sh\n{body}\n")
        (folder / name).chmod(0o755)
    environment = {**os.environ, "PATH": f"{folder}:{os.environ['PATH']}",
                   "GIVE_UP": "yes" if broken else ""}
    done = subprocess.run([ROOT / "deploy/kubernetes/restart", *arguments], env=environment,
                          capture_output=True, timeout=300)
    return done.returncode, json.loads(state.read_text())["evicted"]


def check_script(folder):
    assert restart(folder) == (0, PODS)
    assert restart(folder, down=PODS[2:]) == (0, [PODS[2], *PODS[:2]])
    assert restart(folder, down=PODS[:1], arguments=["-n", "team", PODS[1]]) == (1, [])
    code, evicted = restart(folder, broken=PODS)
    assert code != 0 and evicted == PODS[:1], (code, evicted)


def kubectl(path, line):
    state = json.loads(path.read_text())
    pod = next((name for name in PODS if name in line), None)
    if line == f"create --raw /api/v1/namespaces/team/pods/{pod}/eviction -f -":
        assert json.load(sys.stdin)["metadata"]["name"] == pod
        if set(state["down"]) - {pod}:
            sys.exit("the disruption budget does not allow it")
        state["evicted"].append(pod)
        state["down"] = [pod] if pod in state["broken"] else []
        path.write_text(json.dumps(state))
    elif line.startswith("get statefulset tenure "):
        print("team")
    elif line.startswith("-n team get pods "):
        print(*PODS)
    elif line.startswith(f"-n team get pod {pod} "):
        print(state["evicted"].count(pod) if "uid" in line else pod not in state["down"])
    else:
        assert line == "-n team get poddisruptionbudget tenure", line


if __name__ == "__main__":
    kubectl(pathlib.Path(sys.argv[1]), " ".join(sys.argv[2:]))
