"""What scripts/setup and scripts/demo decide, on machines that consist of stub commands."""
import os
import pathlib
import re
import shutil
import subprocess

import pytest

pytestmark = [pytest.mark.pure, pytest.mark.quick, pytest.mark.slow]

SCRIPTS = pathlib.Path(__file__).resolve().parents[2] / "scripts"
GCC_16, GCC_14 = "echo '#define __GNUC__ 16'", "echo '#define __GNUC__ 14'"
CLANG_22, CLANG_21 = (f"echo '#define __GNUC__ 4'; echo '#define __clang_major__ {major}'"
                      for major in (22, 21))
TOOLS = ("awk basename bash cat cmp cp dirname env grep ln mkdir mktemp nproc realpath rm sed "
         "sort stat tail tar tee true").split()
# `has/NAME` and `offers/PACKAGE` hold versions. What has no such file is there, and new enough.
STUBS = {
    "id": "echo 1000",
    "ninja": "",
    "gcc": f'case $* in *-dM*) {GCC_16} ;; *) echo / ;; esac',
    "cmake": 'echo "cmake version $(cat has/cmake || echo 4.4.0)"',
    "python3": """case $2 in
        venv) mkdir -p "$3/bin"; ln -s "$0" "$3/bin/python3" ;;
        pip) echo "$*" >>pip-calls; [ ! -e offline ] ;;
        *) path=$(realpath "$0"); echo "$(cat "has/${path##*/}" || echo 3.13) $path" ;; esac""",
    "pkgconf": 'cat "has/$2" || echo 99',
    "apt-cache": '[ "$1" = policy ] && echo "  Candidate: $(cat "offers/$2" || echo 99)"',
    "apt-get": 'case "$*" in *update) cp updates/* offers ;;'
               '*) echo "$*" >installed; rm has/*; echo 0.22.1 >has/raft ;; esac',
    "sudo": ': >asked-for-root; exec "$@"',
    "docker": 'echo "$*" >"docker-$1"; cat >/dev/null',
}


@pytest.fixture
def run(tmp_path):
    """Runs a command on a machine with these files and stubs. A stub that is None is absent."""
    def run(command, files=(), stubs=(), **environment):
        programs = {f"bin/{name}": f"#!/bin/sh\n{text}"
                    for name, text in {**STUBS, **dict(stubs)}.items() if text is not None}
        for name, text in {"has/raft": "0.22.1", "offers/libraft-dev": "0.22.1-1+b1",
                           "updates/gcc": "4:14", **programs, **dict(files)}.items():
            (tmp_path / name).parent.mkdir(exist_ok=True)
            (tmp_path / name).write_text(f"{text}\n")
            (tmp_path / name).chmod(0o755)
        for tool in TOOLS:
            (tmp_path / "bin" / tool).symlink_to(shutil.which(tool))
        shutil.copytree(SCRIPTS, tmp_path / "scripts")
        shutil.copy(SCRIPTS.parent / "CMakePresets.json", tmp_path)
        return subprocess.run(f"scripts/{command}".split(), cwd=tmp_path, text=True, input="",
                              env={"PATH": str(tmp_path / "bin"), **environment}, check=False,
                              capture_output=True)
    return run


@pytest.mark.parametrize("files", [{}, {"has/msgpack-c": ""}, {"has/libuv": "1.44"}])
def test_with_everything_present_it_needs_no_root_and_no_apt(run, files):
    assert run("setup --demo", files, {"apt-get": None, "sudo": None}).returncode == 0


def test_apt_installs_only_what_is_missing(run, tmp_path):
    done = run("setup --demo", {"has/raft": "", "has/libuv": "1.9.0", "has/msgpack": "",
                                "has/msgpack-c": "", "offers/libmsgpack-c-dev": "(none)"})
    assert done.returncode == 0
    assert (tmp_path / "installed").read_text().endswith(
        "recommends libraft-dev libuv1-dev libmsgpack-dev\n")


@pytest.mark.parametrize("files, stubs, reason, asks_for_root", [
    ({"has/raft": "", "offers/libraft-dev": "0.18.1-1"}, {}, "only libraft-dev 0.18.1", False),
    ({"has/raft": "0.23.0", "updates/libraft-dev": "0.23.0-1"}, {}, "0.22.1 exactly", True),
    ({"has/python3": "3.11.2", "offers/python3-venv": "3.11.2-1+b1"}, {},
     "python3-venv 3.12 or later", False),
    ({"offers/clang-22": "(none)"}, {"gcc": GCC_14}, "GCC 16 will do", True),
    ({"offers/liblz4-dev": "(none)"}, {}, "apt has no liblz4-dev", True),
    ({}, {"apt-get": None}, "there is no apt", False),
    ({}, {"sudo": None}, "needs root", False),
    ({}, {"sudo": "exit 1"}, "needs root", False),
])
def test_otherwise_it_installs_nothing_and_uses_docker(run, tmp_path, files, stubs, reason,
                                                       asks_for_root):
    done = run("demo", {"has/liblz4": "", **files}, stubs)
    assert done.returncode == 0 and reason in done.stderr
    assert not (tmp_path / "installed").exists()
    assert (tmp_path / "asked-for-root").exists() == asks_for_root
    command = (tmp_path / "docker-run").read_text()
    assert f"--user {os.geteuid()}:" in command and command.endswith(" scripts/demo\n")


@pytest.mark.parametrize("docker, advice", [
    (None, "there is no Docker"), ("exit 1", "does not answer"),
    ("echo permission denied; exit 1", "sudo scripts/container scripts/demo"),
])
def test_without_docker_it_names_what_is_missing(run, docker, advice):
    done = run("demo", {"has/liblz4": ""}, {"apt-get": None, "ninja": None, "docker": docker})
    assert done.returncode == 1 and advice in done.stderr
    assert ":\n  ninja-build\n  liblz4-dev\ncontainer: " in done.stderr


@pytest.mark.parametrize("source, code", [(".", 0), ("elsewhere", 1)])
def test_the_source_of_libraft_stands_in_for_its_package(run, source, code):
    assert run("setup --build", {"has/raft": "0.18.1", "src/raft.c": ""}, {"apt-get": None},
               TENURE_RAFT_SOURCE=source).returncode == code


@pytest.mark.parametrize("command", ["demo", "check", "container"])
def test_cdpath_does_not_lead_out_of_the_checkout(run, tmp_path, command):
    (tmp_path / "home/scripts").mkdir(parents=True)
    run(command, {"has/liblz4": ""}, {"apt-get": None}, CDPATH=str(tmp_path / "home"))
    assert f"-v {tmp_path}:/tenure " in (tmp_path / "docker-run").read_text()


def cache_of(source, compiler="gcc", cmake="cmake"):
    return (f"CMAKE_HOME_DIRECTORY:INTERNAL={source}\nCMAKE_C_COMPILER:FILEPATH={compiler}\n"
            f"CMAKE_COMMAND:INTERNAL={cmake}")


@pytest.mark.parametrize("source, is_copied", [(".", False), ("bin", True), ("gone", True)])
def test_the_demo_builds_a_moved_or_copied_checkout_anew(run, tmp_path, source, is_copied):
    (tmp_path / "build").mkdir()
    run("demo", {"build/dev/CMakeCache.txt": cache_of(tmp_path / source),
                 "build/dev/build.ninja": ""}, {"cmake": f'echo "$*" >>calls; {STUBS["cmake"]}'})
    calls = (tmp_path / "calls").read_text()
    assert "--build" in calls and ("--fresh" in calls) == is_copied


def test_a_moved_checkout_keeps_only_the_builds_that_no_preset_names(run, tmp_path):
    (tmp_path / "build").mkdir()
    caches = {f"build/{name}/CMakeCache.txt": f"CMAKE_HOME_DIRECTORY:INTERNAL={tmp_path}/gone"
              for name in ("dev", "quick", "release", "mine")}
    assert run("setup --build", caches).returncode == 0
    assert [one.parent.name for one in tmp_path.glob("build/*/CMakeCache.txt")] == ["mine"]


@pytest.mark.parametrize("script", ["demo", "check", "container"])
def test_a_script_can_be_given_to_sh(run, tmp_path, script):
    run("../start", {"has/liblz4": "", "start": f"#!/bin/sh\n/bin/sh scripts/{script}"},
        {"apt-get": None})
    assert (tmp_path / "docker-run").exists()


def test_the_compiler_in_cc_stands_in_for_gcc(run):
    assert run("setup --demo", stubs={"gcc": None, "mycc": STUBS["gcc"], "apt-get": None},
               CC="mycc -pipe").returncode == 0


@pytest.mark.parametrize("script", ["demo", "check"])
@pytest.mark.parametrize("stub", [None, "exit 1", GCC_14, CLANG_21])
def test_a_compiler_that_is_old_or_does_not_work_ends_the_script(run, tmp_path, script, stub):
    done = run(script, stubs={"mycc": stub}, CC="mycc -bogus")
    assert done.returncode == 64 and 'CC is "mycc -bogus"' in done.stderr
    assert not (tmp_path / "installed").exists() and not (tmp_path / "docker-run").exists()


@pytest.mark.parametrize("compiler, kept", [("", {"quick", "fuzz"}), ("gcc", {"quick", "fuzz"}),
                                            ("mycc", {"fuzz"}), ("gcc -m32", {"fuzz"})])
def test_another_compiler_resets_the_builds_that_use_cc(run, tmp_path, compiler, kept):
    (tmp_path / "build").mkdir()
    cache = cache_of(tmp_path, tmp_path / "bin/gcc")
    run("setup --build", {f"build/{name}/CMakeCache.txt": cache for name in ("quick", "fuzz")},
        {"mycc": STUBS["gcc"]}, CC=compiler)
    assert {one.parent.name for one in tmp_path.glob("build/*/CMakeCache.txt")} == kept


def test_a_build_with_old_tools_is_reset(run, tmp_path):
    (tmp_path / "build").mkdir()
    caches = {"dev": cache_of(tmp_path), "quick": cache_of(tmp_path, compiler="old-cc"),
              "release": cache_of(tmp_path, cmake="old-cmake")}
    run("setup --build", {f"build/{name}/CMakeCache.txt": text for name, text in caches.items()},
        {"old-cc": GCC_14, "old-cmake": "echo cmake version 3.31.6"})
    assert [one.parent.name for one in tmp_path.glob("build/*/CMakeCache.txt")] == ["dev"]


@pytest.mark.parametrize("stubs, needs_clang", [
    ({"gcc": GCC_14}, True), ({"gcc": None}, True), ({"gcc": GCC_14, "clang": CLANG_21}, True),
    ({"gcc": GCC_14, "gcc-16": GCC_16}, False), ({"gcc": None, "clang": CLANG_22}, False),
])
def test_clang_is_installed_only_if_no_compiler_is_recent(run, stubs, needs_clang):
    done = run("setup --build", stubs={**stubs, "apt-get": None}, TENURE_RAFT_SOURCE=".",
               files={"src/raft.c": ""})
    assert (done.returncode, "\n  clang-22 " in done.stderr) == (needs_clang, needs_clang)


def lists_installed(machine):
    """For each run of pip, the names of its lists."""
    calls = machine / "pip-calls"
    return [re.findall(r"(\w+)\.txt", line)
            for line in (calls.read_text().splitlines() if calls.exists() else [])]


@pytest.mark.parametrize("mode, files, lists", [
    ("--demo", {}, [["demo"]]),
    ("--demo", {"has/cmake": "4.3.9"}, [["demo", "cmake"]]),
    ("--build", {"has/python3": "3.9.2"}, []),
    ("--build", {"has/python3": "3.11.2", "has/cmake": "3.25.1"}, [["cmake"]]),
])
def test_pip_installs_cmake_only_if_it_is_too_old(run, tmp_path, mode, files, lists):
    assert run(f"setup {mode}", files, {"apt-get": None}).returncode == 0
    assert lists_installed(tmp_path) == lists


@pytest.mark.parametrize("between, runs", [
    (":", 1), ("echo '# more' >>scripts/requirements/demo.txt", 2),
    ("cp bin/python3 bin/python3.15", 2),
    ("mkdir copy; cp -a bin build has scripts copy; cd copy; ln -s ../pip-calls", 2),
])
def test_pip_runs_again_only_after_a_change(run, tmp_path, between, runs):
    start = f"#!/bin/sh -e\nscripts/setup --demo; {between}; scripts/setup --demo"
    assert run("../start", {"start": start}).returncode == 0
    assert lists_installed(tmp_path) == runs * [["demo"]]


def test_an_installation_that_failed_is_not_taken_for_done(run, tmp_path):
    start = "#!/bin/sh\nscripts/setup --demo; echo status $?; rm offline; scripts/setup --demo"
    assert "status 1" in run("../start", {"start": start, "offline": ""}).stdout
    assert lists_installed(tmp_path) == 2 * [["demo"]]


def test_an_environment_that_had_only_cmake_gets_a_newer_python(run, tmp_path):
    start = """#!/bin/sh -e
        scripts/setup --build
        mkdir new; cp bin/python3 new/python3.13; ln -s python3.13 new/python3
        PATH=$PWD/new:$PATH scripts/setup --demo"""
    assert run("../start", {"start": start, "has/python3": "3.11.2", "has/cmake": "3.25.1"},
               {"apt-get": None}).returncode == 0
    assert (tmp_path / "build/venv/bin/python3").resolve().name == "python3.13"


def test_scripts_python_says_how_to_make_its_environment(run):
    done = run("python -V")
    assert done.returncode == 1 and "scripts/setup makes it" in done.stderr


def test_ctrl_c_ends_the_check_though_the_running_step_handles_it(run):
    interrupt = f'[ "$1" != --build ] || kill -INT "$(cat check.pid)"; {STUBS["cmake"]}'
    start = """#!/bin/sh
        echo "#!/bin/sh" >scripts/setup
        echo $$ >check.pid
        exec env --default-signal=INT scripts/check"""
    done = run("../start", {"start": start}, {"cmake": interrupt, "ctest": ""})
    assert (done.returncode, "pure tests" in done.stdout) == (130, False)


@pytest.mark.parametrize("is_clone, in_ci, code", [(True, "", 3), (False, "", 77), (False, "1", 3)])
def test_only_a_user_without_a_clone_skips_the_checks_that_need_git(tmp_path, is_clone, in_ci,
                                                                    code):
    (tmp_path / "tests").mkdir()
    (tmp_path / "CMakeLists.txt").touch()
    wrapper = shutil.copy(SCRIPTS.parent / "tests/with-git", tmp_path / "tests")
    if is_clone:
        subprocess.run("git init -q && git add .", shell=True, cwd=tmp_path, check=True)
    assert subprocess.call([wrapper, "sh", "-c", "exit 3"],
                           env={**os.environ, "TENURE_WERROR": in_ci}) == code
