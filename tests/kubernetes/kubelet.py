"""Runs the pods of a manifest under Docker, with what Kubernetes would give them.

It does only what our manifests need, and raises at a kind of volume or variable that it lacks.
"""
import base64
import http.client
import os
import re
import shutil
import subprocess
import time

NAMESPACE = "leases"


def docker(*arguments):
    done = subprocess.run(["docker", *arguments], capture_output=True, text=True, timeout=120)
    if done.returncode != 0:
        raise RuntimeError(f"docker {' '.join(arguments)}: {done.stdout}{done.stderr}")
    return done.stdout.strip()


def wait_for(what, condition):
    end = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < end, f"not in time: {what}"
        time.sleep(0.1)


def selects(selector, template):
    labels = template.get("metadata", {}).get("labels", {})
    return bool(selector) and selector.items() <= labels.items()


def patched(base, patch):
    """A strategic merge, for lists whose items all have distinct names."""
    if isinstance(base, dict):
        return {**base, **{key: patched(base.get(key), value) for key, value in patch.items()}}
    if isinstance(base, list) and isinstance(base[0], dict):
        return list(patched({item["name"]: item for item in base},
                            {item["name"]: item for item in patch}).values())
    return patch


def expanded(word, variables):
    """As in Kubernetes, a reference to no variable stays as it is."""
    return re.sub(r"\$\((\w+)\)", lambda found: variables.get(found[1], found[0]), word)


def make_folder(path, group, mode):
    path.mkdir(parents=True)
    os.chown(path, 0, group or 0)
    path.chmod(mode if group is None else mode | 0o2070)


class Cluster:
    """A closed network, Services, Secrets, and a folder for the volumes."""

    def __init__(self, image, folder, services):
        self.image, self.folder, self.services = image, folder, services
        self.name = f"tenure-pods-{os.getpid()}"
        self.secrets = {}
        self.ipv6 = False
        self.pods_made = 0
        docker("network", "create", "--internal", self.name)

    def containers(self):
        return docker("ps", "-a", "--format={{.Names}}", f"--filter=label={self.name}").split()

    def close(self):
        if containers := self.containers():
            docker("rm", "-fv", *containers)
        docker("network", "rm", self.name)


class Pod:
    """A pod of a workload or Job. It has its address and volumes, and waits for start."""

    def __init__(self, cluster, workload, name):
        cluster.pods_made += 1
        self.cluster, self.workload, self.name = cluster, workload["spec"], name
        self.spec = self.workload["template"]["spec"]
        self.group = self.spec["securityContext"].get("fsGroup")
        self.sandbox = f"{cluster.name}-{cluster.pods_made}-{name}"
        self.running = []
        docker("run", "-d", f"--name={self.sandbox}", f"--label={cluster.name}",
               f"--network={cluster.name}", f"--hostname={name}", "--no-healthcheck",
               *(f"--network-alias={alias}" for alias in self._names()),
               "--entrypoint=sleep", cluster.image, "infinity")
        self.address = docker("inspect", "-f", "{{range .NetworkSettings.Networks}}{{.IPAddress}}"
                              "{{end}}", self.sandbox)
        self.pod_ip = self._add_ipv6() if cluster.ipv6 else self.address
        self.volumes = {volume["name"]: self._volume(volume)
                        for volume in self.spec.get("volumes", [])}
        for claim in self.workload.get("volumeClaimTemplates", []):
            volume = claim["metadata"]["name"]
            self.volumes[volume] = self._claim(f"{volume}-{name}")

    def _add_ipv6(self):
        """Gives the pod an IPv6 address, and leads its names there in all pods. Docker's own IPv6
        would change settings of the host."""
        address = f"fd74:20::{self.cluster.pods_made}"
        pid = docker("inspect", "-f", "{{.State.Pid}}", self.sandbox)
        subprocess.run(["nsenter", "-n", "-t", pid, "sh", "-ec",
                        "echo 0 >/proc/sys/net/ipv6/conf/all/disable_ipv6;"
                        f"ip address add {address}/64 dev eth0 nodad"], check=True)
        with open(self.cluster.folder / "hosts", "a") as hosts:
            hosts.writelines(f"{address} {name}\n" for name in self._names())
        return address

    def _names(self):
        """The names that the pod has before it is ready, and those of Services with a cluster IP,
        which Docker lacks."""
        for service in self.cluster.services:
            name, spec = service["metadata"]["name"], service["spec"]
            if (name == self.workload.get("serviceName") and spec.get("clusterIP") == "None"
                    and spec.get("publishNotReadyAddresses")
                    and selects(spec["selector"], self.workload["template"])):
                yield f"{self.name}.{name}.{NAMESPACE}.svc"
            elif "clusterIP" not in spec and selects(spec["selector"], self.workload["template"]):
                yield name

    def _claim(self, name):
        """A fresh ext4, or what the last pod with this claim left."""
        path = self.cluster.folder / name
        if not path.exists():
            make_folder(path, self.group, 0o755)
            make_folder(path / "lost+found", self.group, 0o700)
        elif self.spec["securityContext"].get("fsGroupChangePolicy") != "OnRootMismatch":
            subprocess.run(["chmod", "-R", "g+rwX", path], check=True)
        return path

    def _volume(self, volume):
        if "persistentVolumeClaim" in volume:
            return self._claim(volume["persistentVolumeClaim"]["claimName"])
        path = self.cluster.folder / self.sandbox / volume["name"]
        if "emptyDir" in volume:
            make_folder(path, self.group, 0o1777 if volume["emptyDir"] else 0o777)
            return path
        make_folder(path, self.group, 0o1777)
        self._write_secret(path, volume["secret"])
        for file in (path / "..data").iterdir():
            (path / file.name).symlink_to(f"..data/{file.name}")
        return path

    def _write_secret(self, path, source):
        version = path / f"..{len(os.listdir(path))}"
        make_folder(version, self.group, 0o755)
        for key, text in self.cluster.secrets[source["secretName"]].items():
            file = version / key
            file.write_text(text)
            os.chown(file, 0, self.group or 0)
            file.chmod(source.get("defaultMode", 0o644))
        (path / "..next").symlink_to(version.name)
        (path / "..next").rename(path / "..data")

    def update_secrets(self):
        for volume in self.spec["volumes"]:
            if "secret" in volume:
                self._write_secret(self.volumes[volume["name"]], volume["secret"])

    def complete(self):
        """Runs a Job's main container to its end, and returns its exit code and its log."""
        name = self._run(self.spec["containers"][0], "-d")
        return int(docker("wait", name)), subprocess.check_output(
            ["docker", "logs", name], stderr=subprocess.STDOUT, text=True)

    def start(self, container):
        """Before the pod's first container, runs those init containers that end."""
        for initial in self.spec.get("initContainers", []):
            if not self.running and "restartPolicy" not in initial:
                self._run(initial, "--rm")
        self.running.append(self._run(container, "-d"))

    def _value_of(self, variable):
        if "value" in variable:
            return variable["value"]
        if secret := variable["valueFrom"].get("secretKeyRef"):
            return self.cluster.secrets[secret["name"]][secret["key"]]
        fields = {"metadata.name": self.name, "metadata.namespace": NAMESPACE,
                  "status.podIP": self.pod_ip}
        return fields[variable["valueFrom"]["fieldRef"]["fieldPath"]]

    def _run(self, container, mode):
        variables = {entry["name"]: self._value_of(entry) for entry in container.get("env", [])}
        command = [expanded(word, variables)
                   for word in container["command"] + container.get("args", [])]
        security = {**self.spec["securityContext"], **container["securityContext"]}
        options = [f"--user={security['runAsUser']}:{security['runAsGroup']}"]
        options += [f"--group-add={self.group}"] * (self.group is not None)
        options += ["--read-only"] * security["readOnlyRootFilesystem"]
        options += ["--security-opt=no-new-privileges"] * (not security["allowPrivilegeEscalation"])
        options += [f"--cap-drop={name}" for name in security["capabilities"]["drop"]]
        options += [f"--env={name}={value}" for name, value in variables.items()]
        options += [f"--volume={self.volumes[mount['name']]}:{mount['mountPath']}:"
                    + ("ro" if mount.get("readOnly") else "rw")
                    for mount in container.get("volumeMounts", [])]
        options += [f"--volume={self.cluster.folder}/hosts:/etc/hosts:ro"] * self.cluster.ipv6
        name = f"{self.sandbox}-{container['name']}"
        docker("run", mode, f"--name={name}", f"--label={self.cluster.name}", "--no-healthcheck",
               f"--network=container:{self.sandbox}", *options, f"--entrypoint={command[0]}",
               self.cluster.image, *command[1:])
        return name

    def port(self, container, port):
        if isinstance(port, int):
            return port
        return {entry["name"]: entry["containerPort"] for entry in container["ports"]}[port]

    def passes(self, container, probe):
        if "exec" in container[probe]:
            return subprocess.run(["docker", "exec", f"{self.sandbox}-{container['name']}",
                                   *container[probe]["exec"]["command"]],
                                  capture_output=True, timeout=120).returncode == 0
        get = container[probe]["httpGet"]
        connection = http.client.HTTPConnection(self.address, self.port(container, get["port"]),
                                                timeout=container[probe].get("timeoutSeconds", 1))
        try:
            connection.request("GET", get["path"])
            return 200 <= connection.getresponse().status < 400
        except OSError:
            return False
        finally:
            connection.close()

    def forwarded_get(self, port, path, host, password=None):
        """The reply to a browser at `host`. As `kubectl port-forward` does, it connects from inside
        the pod's network to the pod's loopback, and passes the browser's bytes on unchanged."""
        login = base64.b64encode(f"me:{password}".encode()).decode()
        request = f"GET {path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n"
        request += f"Authorization: Basic {login}\r\n" * bool(password)
        return docker("exec", self.sandbox, "bash", "-c",
                      f'exec 3<>/dev/tcp/127.0.0.1/{port}; printf "%s\\r\\n" "$0" >&3; cat <&3',
                      request)

    def tenure(self, *arguments):
        """The command line, in the container of the node, which is the first."""
        return docker("exec", self.running[0], "tenure", *arguments)

    def run_stop_hook(self):
        docker("exec", self.running[0],
               *self.spec["containers"][0]["lifecycle"]["preStop"]["exec"]["command"])

    def stop(self):
        """Ends the containers, the last first, and returns their exit codes in that order."""
        codes = []
        while self.running:
            name = self.running.pop()
            docker("stop", "-t", str(self.spec.get("terminationGracePeriodSeconds", 30)), name)
            codes.append(int(docker("wait", name)))
        return codes

    def successor(self, workload):
        """The next pod of this name, at another address."""
        pod = Pod(self.cluster, workload, self.name)
        docker("rm", "-fv", self.sandbox)
        shutil.rmtree(self.cluster.folder / self.sandbox)
        return pod
