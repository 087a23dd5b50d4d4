"""Specifications, the usual layout, versions and sandboxes without a thread. tests/pool has the
same with real containers."""

import asyncio
import os
import stat
import threading

import pytest
from sandbox_bed import ID, PAIR, Gate, HookedBackend, async_face, both_faces, until, warm

from tenure import InvalidError
from tenure.sandbox import (
    BusyError, Config, DeerFlowBackend, DockerBackend, Layout, MemoryBackend, Mount, SandboxError,
    Spec,
)

DATA = Spec(mounts=[Mount("/srv/data", "/data")], env={"A": "1"})
DOCKER = DockerBackend("image", network="none")


class RecordingBackend(HookedBackend):
    async def create(self, sandbox_id, identity, *, user, thread, spec):
        self.log.append((user, thread, spec))
        return await MemoryBackend.create(self, sandbox_id, identity, spec=spec)


def mode_of(path):
    return stat.S_IMODE(os.lstat(path).st_mode)


def targets(spec):
    return {mount.target: (mount.source, mount.read_only) for mount in spec.mounts}


# --- Spec ---


@pytest.mark.parametrize("field, make", [
    ("source", lambda: Mount("relative", "/a")),
    ("source", lambda: Mount("/srv/../etc", "/a")),
    ("source", lambda: Mount("/srv/a\nb", "/a")),
    ("source", lambda: Mount(None, "/a")),
    ("target", lambda: Mount("/srv", "a")),
    ("target", lambda: Mount("/srv", "//")),
    ("read_only", lambda: Mount("/srv", "/a", "rw")),
    ("mounts", lambda: Spec(mounts=[("/srv", "/a")])),
    ("mounts", lambda: Spec(mounts=Mount("/srv", "/a"))),
    ("mounts", lambda: Spec(mounts=[Mount("/x", "/a/b"), Mount("/y", "//a/./b/", True)])),
    ("mounts", lambda: DATA.extend(mounts=[Mount("/other", "/data")])),
    ("read_only", lambda: Spec(read_only="/a")),
    ("env", lambda: Spec(env={"A=B": "c"})),
    ("env", lambda: Spec(env={"A": 1})),
    ("env", lambda: Spec(env=["A=1"])),
    ("options", lambda: Spec(options={"image": object()})),
    ("options", lambda: DOCKER.check_spec(Spec(options={"memroy": "1g"}))),
    ("image", lambda: DOCKER.check_spec(Spec(options={"image": "--privileged"}))),
    ("memory", lambda: DOCKER.check_spec(Spec(options={"memory": "lots"}))),
    ("command", lambda: DOCKER.check_spec(Spec(options={"command": "sh -c x"}))),
    ("network", lambda: DockerBackend("image", network="host")),
    ("env", lambda: DeerFlowBackend("http://127.0.0.1").check_spec(
        Spec(env={"MAX_SHELL_SESSIONS": "1"}))),
    ("options", lambda: DeerFlowBackend("http://127.0.0.1").check_spec(Spec(options={"cpus": 1}))),
    ("name", lambda: DeerFlowBackend("http://127.0.0.1", name="x" * 19)),
    ("version", lambda: Config(version=1.5)),
    ("root", lambda: Layout("")),
    ("shared", lambda: Layout("/srv/x", shared=["../a"])),
    ("shared", lambda: Layout("/srv/x", shared=["threads"])),
    ("per_thread", lambda: Layout("/srv/x", per_thread="workspace")),
    ("read_only", lambda: Layout("/srv/x", read_only=["missing"])),
    ("name", lambda: Layout("/srv/x").path("alice", None, "workspace")),
])
def test_a_bad_specification_is_refused(field, make):
    with pytest.raises(InvalidError) as raised:
        make()
    assert raised.value.field == field


@pytest.mark.parametrize("mounts, is_allowed", [
    ([Mount("/h/skills", "/mnt/skills", True), Mount("/h/work", "/mnt/skills-2")], True),
    ([Mount("/h/mnt", "/mnt"), Mount("/h/mnt/skills", "/mnt/skills", True)], True),
    ([Mount("/h/skills", "/mnt/skills")], False),
    ([Mount("/h/skills", "/mnt/skills", True), Mount("/h/x", "/mnt/skills/x")], False),
    ([Mount("/h/mnt", "/mnt")], False),
    ([Mount("/h/skills", "/mnt/skills", True), Mount("/h", "/elsewhere")], False),
    ([Mount("/h/skills", "/mnt/skills", True), Mount("/h/skills/x", "/elsewhere")], False),
])
def test_no_mount_makes_a_read_only_path_writable(mounts, is_allowed):
    if is_allowed:
        assert Spec(mounts=mounts, read_only=["/mnt/skills"]).mounts == tuple(mounts)
    else:
        with pytest.raises(InvalidError, match="must leave /mnt/skills read-only"):
            Spec(mounts=mounts, read_only=["/mnt/skills"])


def test_the_digest_ignores_order_and_later_changes_and_no_message_shows_a_secret():
    mounts, env = [Mount("/x", "/a"), Mount("/y", "/b")], {"A": "secret", "B": "2"}
    spec = Spec(mounts=mounts, env=env)
    assert spec.digest == Spec(mounts=mounts[::-1], env=dict(reversed(env.items()))).digest
    env["A"] = "other"
    assert spec.digest != Spec(mounts=mounts, env=env).digest and "secret" not in repr(spec)


# --- Layout ---


def test_the_layout_is_open_to_any_container_and_closed_to_the_host(tmp_path):
    layout, umask = Layout(tmp_path / "new" / "top", read_only=["uploads"]), os.umask(0o077)
    try:
        mounts = targets(layout(*PAIR))
    finally:
        os.umask(umask)
    assert mounts == {
        **{f"/mnt/user-data/{name}": (str(layout.path(*PAIR, name)), name == "uploads")
           for name in ("workspace", "uploads", "outputs")},
        "/mnt/shared": (f"{tmp_path}/new/top/users/alice/shared", False)}
    assert {mode_of(source) for source, _ in mounts.values()} == {0o777}
    assert mode_of(tmp_path / "new" / "top") == 0o700
    os.chmod(layout.path(*PAIR, "outputs"), 0o700)  # as a container's root user can
    assert layout(*PAIR) and mode_of(layout.path(*PAIR, "outputs")) == 0o777
    with pytest.raises(InvalidError, match="read-only"):
        layout(*PAIR).extend(mounts=[Mount("/srv", "/mnt/user-data/uploads/x")])


def test_names_stay_text_and_never_share_a_directory(tmp_path):
    names = ["alice", "Alice", "alice ", "alice\n", "../alice", "..", ".", "", "a,b", "a:b", "-v",
             "a/b", "a\0b", "é", "e\u0301", "x" * 5000]
    layout = Layout(tmp_path, per_thread=["workspace"], shared=[])
    names.append(layout.path("Alice", "t", "workspace").parts[-5])  # another name's digest
    sources = {layout(user, thread).mounts[0].source for user in names for thread in names[:6]}
    assert len(sources) == len(names) * 6
    for source in sources:
        parts = os.path.relpath(source, tmp_path).split("/")
        assert len(parts) == 6 and all(part.strip("_").replace("-", "").isalnum() for part in parts)
        assert not parts[1].startswith("-") and source == source.encode("ascii").decode()


@pytest.mark.parametrize("depth", range(7))
def test_the_layout_follows_no_symlink(tmp_path, depth):
    layout, outside = Layout(tmp_path / "root"), tmp_path / "outside"
    outside.mkdir(0o700)
    layout(*PAIR)
    workspace = layout.path(*PAIR, "workspace")
    link = (workspace, *workspace.parents)[depth]
    link.rename(tmp_path / "moved")
    link.symlink_to(outside)
    with pytest.raises(SandboxError, match=f"{link} is a symlink"):
        layout(*PAIR)
    assert mode_of(outside) == 0o700 and not os.listdir(outside)


def test_an_open_root_is_closed_unless_it_serves_others(tmp_path):
    os.chmod(tmp_path, 0o755)
    (tmp_path / "other").touch()
    with pytest.raises(SandboxError, match="chmod 700"):
        Layout(tmp_path)(*PAIR)
    assert mode_of(tmp_path) == 0o755 and os.listdir(tmp_path) == ["other"]
    (tmp_path / "other").unlink()
    assert Layout(tmp_path)(*PAIR) and mode_of(tmp_path) == 0o700


def test_a_root_of_another_user_is_refused(tmp_path, monkeypatch):
    monkeypatch.setattr(os, "geteuid", lambda: os.stat(tmp_path).st_uid + 1)
    with pytest.raises(SandboxError, match="chown"):
        Layout(tmp_path)(*PAIR)


@pytest.mark.parametrize("host_root, source", [
    ("/on/host/", "/on/host/users/alice/shared"),
    (r"C:\Users\demo", r"C:\Users\demo\users\alice\shared"),
])
def test_mounts_name_the_path_of_the_engines_host(tmp_path, host_root, source):
    spec = Layout(tmp_path, host_root=host_root)("alice", None)
    assert targets(spec) == {"/mnt/shared": (source, False)}
    assert (tmp_path / "users" / "alice" / "shared").is_dir()


def test_a_products_skills_and_credentials_are_a_use_of_spec(tmp_path):
    layout = Layout(tmp_path, per_thread=["workspace", ".upload-conversions"], shared=["skills"],
                    read_only=[".upload-conversions", "skills"])

    def spec(user, thread):
        base, lark = layout(user, thread), layout.path(user, None, "skills").parent / "lark"
        if user != "alice":  # only she has the integration
            return base
        for name in ("config", "data"):
            (lark / name).mkdir(0o700, parents=True, exist_ok=True)
        return base.extend(mounts=[Mount(lark / "config", "/mnt/lark/config", read_only=True),
                                   Mount(lark / "data", "/mnt/lark/data")],
                           options={"provision_lark_cli_runtime": True})
    alice, bob = targets(spec(*PAIR)), targets(spec("bob", "thread-1"))
    assert alice["/mnt/skills"] == (f"{tmp_path}/users/alice/skills", True) != bob["/mnt/skills"]
    assert alice["/mnt/user-data/.upload-conversions"][1] and "/mnt/lark/data" not in bob
    assert [(mode_of(alice[f"/mnt/lark/{name}"][0]), alice[f"/mnt/lark/{name}"][1])
            for name in ("config", "data")] == [(0o700, True), (0o700, False)]


# --- specifications in the pool ---


@both_faces
async def test_the_backend_gets_user_thread_and_spec(bed):
    backend, threads = RecordingBackend(), []

    def spec(user, thread):
        threads.append(threading.current_thread().name)
        return DATA.extend(env={"WHO": f"{user}/{thread}"})
    sandbox = await warm(bed.pool(backend, spec=spec))
    assert backend.log == [(*PAIR, DATA.extend(env={"WHO": "alice/thread-1"}))]
    assert sandbox.has_mounts and sandbox.id == ID
    assert len(threads) == 1 and threads[0] not in ("MainThread", "tenure-pool")


@both_faces
async def test_a_backend_with_two_arguments_keeps_working_and_has_no_mounts(bed):
    class Wrapper(HookedBackend):
        async def create(self, *arguments, **options):
            return await super().create(*arguments, **options)

    class Subclass(MemoryBackend):
        async def create(self, sandbox_id, identity):
            return await super().create(sandbox_id, identity, spec=Spec())  # as Docker's default
    for backend in (bed.backend, Subclass()):
        pool = bed.pool(backend, spec=lambda *_: asyncio.sleep(0, DATA))
        first, second = await warm(pool), await warm(pool)
        assert first.instance == second.instance and not second.has_mounts
        await pool.shutdown()
    assert (await warm(bed.pool(Wrapper()), "bob", "thread-1")).instance


@both_faces
async def test_a_bad_spec_takes_no_lease_and_creates_nothing(bed):
    bed.backend.check_spec = DOCKER.check_spec
    for spec in (lambda *_: None, lambda *_: DATA.extend(mounts=DATA.mounts),
                 lambda *_: Spec(options={"unknown": 1})):
        with pytest.raises(InvalidError):
            await bed.pool(spec=spec).acquire(*PAIR)
    assert bed.backend.finds == 0 and bed.count() == 0


@async_face
async def test_a_symlink_that_a_sandbox_has_planted_is_not_mounted(bed):
    folder = os.path.dirname(bed.node.socket_path)
    os.symlink("/", link := os.path.join(folder, "link"))
    spec = Spec(mounts=[Mount(folder, "/work"), Mount(f"{link}/etc", "/reference", True)])
    try:
        with pytest.raises(InvalidError, match="symlink"):
            await bed.pool(spec=lambda *_: spec).acquire(*PAIR)
    finally:
        os.unlink(link)


@both_faces
async def test_a_warm_sandbox_of_another_spec_is_replaced_on_any_gateway(bed):
    backend, specs = RecordingBackend(), [DATA]
    first, second = (bed.pool(backend, spec=lambda *_: specs[-1]) for _ in range(2))
    seen = [(await warm(pool)).instance for pool in (first, second)]
    for pool in (second, first):
        specs.append(DATA.extend(env={"A": str(len(specs) + 1)}))
        seen.append((await warm(pool)).instance)
        assert seen[-1].spec_digest == specs[-1].digest
    assert seen[0] == seen[1] and len(set(seen)) == 3


@both_faces
async def test_a_sandbox_of_another_spec_is_not_replaced_under_a_turn(bed):
    backend, specs = RecordingBackend(), [DATA]
    first, second = (bed.pool(backend, spec=lambda *_: specs[-1], acquire_timeout_ms=50)
                     for _ in range(2))
    turn = await first.acquire(*PAIR)
    specs.append(Spec())
    for pool in (first, second):
        with pytest.raises(BusyError, match="another specification"):
            await pool.acquire(*PAIR)
    finds = backend.finds
    waiting = asyncio.create_task(bed.pool(backend).acquire(*PAIR))
    await until(lambda: backend.finds > finds)
    assert backend.instances[ID] == turn.instance
    await turn.release()
    assert (await waiting).instance.spec_digest == Spec().digest


@both_faces
async def test_a_sandbox_without_a_thread_is_new_each_time_and_stopped_after_its_turn(bed):
    backend = RecordingBackend()
    pool = bed.pool(backend, idle_timeout_ms=None)
    first, second = await pool.acquire("alice"), await pool.acquire("alice", None)
    await first.release()
    await pool.reap()
    assert list(backend.instances) == [second.id] and backend.log[0] == ("alice", None, Spec())


@both_faces
async def test_destroy_by_thread_calls_no_spec_function_and_spares_other_versions(bed):
    await warm(bed.pool(version=1))
    kept, calls = await warm(bed.pool(version=2)), []
    assert await bed.pool(version=1, spec=lambda *pair: calls.append(pair)).destroy(*PAIR)
    assert list(bed.backend.instances) == [kept.id] and not calls


# --- versions ---


@both_faces
async def test_two_versions_run_side_by_side_and_none_keeps_the_id(bed):
    turns = [await bed.pool(version=version).acquire(*PAIR) for version in (None, 1, 2, "2")]
    assert turns[0].id == ID and turns[2].instance == turns[3].instance
    assert len(bed.backend.instances) == 3 and turns[0].holds() and turns[1].holds()


@both_faces
async def test_a_sandbox_of_another_version_is_only_reaped(bed):
    await bed.backend.plant()
    bed.pass_grace()
    pool = bed.pool(version=2, idle_timeout_ms=0)
    turn = await pool.acquire(*PAIR)
    await pool.reconcile()
    await until(lambda: list(bed.backend.instances) == [turn.id] != [ID])


@both_faces
async def test_an_acquire_starts_again_if_the_version_changes_under_it(bed):
    versions, gate = [1], Gate()
    pool = bed.pool(version=lambda: versions[-1])
    bed.backend.before["create"] = gate
    acquire = asyncio.create_task(pool.acquire(*PAIR))
    await gate.reached()
    versions.append(2)
    gate.is_open = True
    turn = await acquire
    assert turn.instance == (await warm(bed.pool(version=2))).instance
    await until(lambda: [one.key.split("/")[1] for one in bed.peer.leases(prefix="turn/")]
                == [turn.id])
