"""The files, options and metrics of a guarded Redis port."""
import os


def write(cluster, name, data):
    path = os.path.join(cluster.folder, name)
    with open(path, "wb") as file:
        file.write(data)
    return path


def tls_option(certificate, key):
    return ["--redis-tls-cert", certificate, "--redis-tls-key", key]


def metric(node, name):
    with node.api() as api:
        return api.result("metrics")["fields"][f"tenure_redis_{name}"]
