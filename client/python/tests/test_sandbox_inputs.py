"""What reaches the docker command, and the gateway's access to files that a sandbox can change."""

import asyncio
import json
import os
import sys

import pytest
import uvloop
from sandbox_bed import ID, IDENTITY, PAIR, run_on

from tenure import InvalidError
from tenure.sandbox import BackendError, DockerBackend, Layout, Mount, SandboxError, Spec

KEY = "-----BEGIN-----\nsecret\n"
PROXY = "http://own:secret@127.0.0.1:2"


def docker_run(tmp_path, spec, program="docker"):
    """The arguments and the environment that `docker run` gets."""
    path = tmp_path / program
    path.write_text(f"#!{sys.executable}\nimport json, os, sys\n"
                    "json.dump([sys.argv, dict(os.environ)], open(sys.argv[0] + '.json', 'w'))\n"
                    "sys.exit(1)\n")
    path.chmod(0o755)
    backend = DockerBackend("image", network="none", docker=[str(path)])
    with pytest.raises(BackendError):
        asyncio.run(backend.create(ID, IDENTITY, spec=spec))
    return json.loads(path.with_suffix(".json").read_text())


@pytest.mark.parametrize("program", ["docker", "podman"])
def test_long_and_multiline_values_stay_off_the_command_line(tmp_path, monkeypatch, program):
    monkeypatch.setenv("OF_THE_GATEWAY", "1")
    env = {"SSH_PRIVATE_KEY": KEY, "LONG": "secret" * 5000, "OF_THE_GATEWAY": KEY}
    words, seen = docker_run(tmp_path, Spec(env=env), program)
    assert "secret" not in str(words) and {f"--env={name}" for name in env} <= set(words)
    assert env.items() <= seen.items() and seen["PATH"] == os.environ["PATH"]


@pytest.mark.parametrize("program", ["docker", "podman"])
def test_the_login_of_a_proxy_stays_off_the_command_line(tmp_path, monkeypatch, program):
    monkeypatch.setenv("https_proxy", "http://127.0.0.1:1")
    words, seen = docker_run(tmp_path, Spec(env={"HTTPS_PROXY": PROXY}), program)
    assert "secret" not in str(words) and "--env=https_proxy" in words
    assert "https_proxy" not in seen


@pytest.mark.parametrize("program, name, value", [
    ("docker", "DOCKER_CONTEXT", KEY), ("docker", "LD_PRELOAD", KEY),
    ("docker", "https_proxy", KEY), ("podman", "CONTAINER_HOST", KEY),
    ("wrapper", "KEY", KEY), ("wrapper", "HTTPS_PROXY", PROXY),
])
def test_a_value_that_only_the_command_line_could_carry_is_refused(program, name, value):
    backend = DockerBackend("image", network="none", docker=[program])
    with pytest.raises(InvalidError, match="Mount it as a file") as raised:
        backend.check_spec(Spec(env={name: value}))
    assert value[:15] not in str(raised.value)


def test_a_variable_that_no_process_can_have_is_refused():
    DockerBackend("image", network="none").check_spec(Spec(env={"A": "x" * 131_000}))
    with pytest.raises(InvalidError, match="128 KiB"):
        DockerBackend("image", network="none").check_spec(Spec(env={"A": "é" * 66_000}))


def test_limits_are_written_as_docker_reads_them(tmp_path):
    words, _ = docker_run(tmp_path, Spec(options={"cpus": 1 / 3, "memory": "1Gi", "user": "kai"}))
    assert {"--cpus=0.333333333", "--memory=1Gib", "--user=kai"} <= set(words)


def scripted_run(script):
    """A backend whose `docker run` is that script, with the arguments from `run` on."""
    return DockerBackend("image", network="none",
                         docker=["sh", "-c", f"{script}; exit 1", "docker"])


@pytest.mark.parametrize("new_loop", [asyncio.new_event_loop, uvloop.new_event_loop])
@pytest.mark.parametrize("count", [1, 100])  # the second is more than a pipe holds
def test_docker_can_open_its_standard_input_on_any_loop(tmp_path, new_loop, count):
    env = {f"A{number}": "b" * 10_000 for number in range(count)}
    for script in ("true", f"cat /dev/stdin >{tmp_path}/env"):
        with pytest.raises(BackendError):
            run_on(new_loop, scripted_run(script).create(ID, IDENTITY, spec=Spec(env=env)))
    assert dict(line.split("=") for line in (tmp_path / "env").read_text().split()) == env


def test_a_read_only_mount_is_not_recursive_in_the_spelling_that_docker_knows(tmp_path):
    backend = scripted_run(f'echo "$*" >>{tmp_path}/calls; '
                           'case "$*" in *bind-recursive*) echo unknown: bind-recursive; esac')
    spec = Spec(mounts=[Mount("/a", "/a", read_only=True), Mount("/b", "/b")])
    for _ in range(2):
        with pytest.raises(BackendError):
            asyncio.run(backend.create(ID, IDENTITY, spec=spec))
    words = (tmp_path / "calls").read_text().split()
    assert [word.partition("target=")[2] for word in words if "--mount" in word] == [
        "/a,readonly,bind-recursive=disabled", "/b", *["/a,readonly,bind-nonrecursive", "/b"] * 2]


@pytest.mark.parametrize("network, host", [("ab", "10.0.1.2"), ("abcdef012345", "10.0.0.2")])
def test_a_network_is_found_by_name_or_else_by_id(monkeypatch, network, host):
    monkeypatch.setattr("tenure.sandbox.docker.network.uses_docker_resolver", lambda: False)
    networks = json.dumps({"Networks": {
        "first": {"NetworkID": "abcdef0123456789", "IPAddress": "10.0.0.2"},
        "ab": {"NetworkID": "0123", "IPAddress": "10.0.1.2"}}})
    line = "\t".join(("c0ffee", "running", "Up", ID, IDENTITY, "", f"sandboxes-{ID}", *[""] * 4))
    script = f"case $1 in ps) echo '{line}';; inspect) echo '{networks}';; esac"
    backend = DockerBackend("image", docker=["sh", "-c", script, "docker"], port=80,
                            ready_path=None, network=network)
    assert asyncio.run(backend.find(ID)).url == f"http://{host}:80"


def test_a_file_from_the_gateway_is_open_to_any_uid_of_the_sandbox(tmp_path):
    layout, umask = Layout(tmp_path / "root"), os.umask(0o077)
    try:
        for content in (b"a longer text", b"Q3"):
            with layout.open(*PAIR, "uploads", "2026/report.txt", "wb") as file:
                file.write(content)
    finally:
        os.umask(umask)
    path = layout.path(*PAIR, "uploads") / "2026/report.txt"
    assert [one.stat().st_mode & 0o777 for one in (path, path.parent)] == [0o666, 0o777]
    with layout.open(*PAIR, "uploads", "2026/report.txt") as file:
        assert file.read() == b"Q3"
    with pytest.raises(FileNotFoundError):
        layout.open(*PAIR, "uploads", "2027/report.txt")
    assert os.listdir(path.parent.parent) == ["2026"]


@pytest.mark.parametrize("mode", ["rb", "wb"])
def test_the_gateway_opens_only_regular_files_inside_the_directory(tmp_path, mode):
    layout = Layout(tmp_path / "root")
    layout(*PAIR)
    uploads, outside = layout.path(*PAIR, "uploads"), tmp_path / "outside"
    outside.write_text("kept")
    (uploads / "link").symlink_to(outside)
    (uploads / "dangling").symlink_to(tmp_path / "new")
    (uploads / "parent").symlink_to(tmp_path)
    (uploads / "directory").mkdir()
    os.mkfifo(uploads / "fifo")
    for file in ("link", "dangling", "parent/outside", "directory", "fifo"):
        with pytest.raises(SandboxError):
            layout.open(*PAIR, "uploads", file, mode)
    for file in ("../outputs/a", str(outside), "", ".", "a\0", None):
        with pytest.raises(InvalidError):
            layout.open(*PAIR, "uploads", file, mode)
    assert outside.read_text() == "kept" and not (tmp_path / "new").exists()
