"""Each way to load the packed Node.js client, in a project outside the checkout."""
import json
import os
import shutil
import subprocess

import pytest

import release
from harness import Cluster, check
from http_api import HTTP, port_of
from test_nodejs import ROOT, TEST_TOOLS, TOOLS

pytestmark = pytest.mark.timeout(300)  # the first case also packs

HOLD = """
const { TENURE_HTTP = "", TENURE_TOKEN_FILE = "" } = process.env;
const tenure = new Tenure({ urls: [TENURE_HTTP], tokenFile: TENURE_TOKEN_FILE });
const isExclusive = () => tenure.hold("job", () =>
  tenure.hold("job", () => false, { waitMs: 0 }).catch((error) => error instanceof KeyBusy));
"""
PROGRAM = f'import {{ KeyBusy, Tenure }} from "tenure-client";{HOLD}isExclusive().then(console.log)'
RELEASED_TYPES = """
import { Held, HoldOptions, Lease, LeaseLost, Lock } from "tenure-client";
import { Options, Permit, Unavailable } from "tenure-client";
declare const process: { env: Record<string, string> }; // the project has no @types/node
interface Settings extends Options { team: string }
const settings: Settings = { urls: ["a", new URL("http://b")] as const, tokenFile: "t", team: "",
  ca: ["", new Uint8Array()], namespace: "n", ttlMs: 1000, onError: (error) => error.message };
const permit: Permit = { key: "k", limit: 2, weight: 1, exclusive: false };
const held: Held = { token: "1", signal: new AbortController().signal, isHeld: () => true };
const options: HoldOptions = { waitMs: 0, signal: held.signal, permits: [permit], meta: "" };
(): Promise<string> => new Tenure(settings).hold("k", async ({ token }) => token, options);
(): Promise<never> => tenure.observe("k", (lease: Lease | null) => lease?.ms_left.toFixed());
(error: LeaseLost | KeyBusy | Unavailable): string => error.name === "LeaseLost" ?
  error.taker ?? error.cause : error.name === "KeyBusy" ? error.holder ?? error.key : "";
[new LeaseLost(), new LeaseLost("lost", { cause: "taken" }), new KeyBusy("k"), new Unavailable()];
(double: Pick<Tenure, keyof Tenure>): Tenure => double;
(): Options => ({ urls: [], tokenFile: "t", ttlMs: undefined, onError: undefined });
(lock: Lock): Promise<void> => lock[Symbol.asyncDispose]();
// @ts-expect-error the option is misspelled
() => tenure.hold("k", () => 1, { wait: 0 });
// @ts-expect-error the token is a string
(): number => held.token;
"""


def install(archive, project):
    folder = project / "node_modules/tenure-client"
    folder.mkdir(parents=True)
    subprocess.run(["tar", "-xf", archive, "-C", folder, "--strip-components=1"], check=True)
    (project / "package.json").write_text("{}")


@pytest.fixture(scope="module")
def archive(tmp_path_factory):
    return release.pack_node_client(release.ROOT, tmp_path_factory.mktemp("packed"))


@pytest.fixture
def run(archive, tmp_path):
    """Runs a command in tmp_path, which has the package and a node. Returns all that it printed."""
    def output_of(*command):
        done = subprocess.run(command, cwd=tmp_path, text=True, capture_output=True, env={
            "PATH": os.environ["PATH"],
            "TENURE_TOKEN_FILE": cluster.token_file(),
            "TENURE_HTTP": f"http://127.0.0.1:{port_of(cluster.nodes[0])}"}, timeout=120)
        check(done.returncode == 0, f"{command}:\n{done.stdout}{done.stderr}")
        return done.stdout + done.stderr

    install(archive, tmp_path)
    with Cluster(1, options=HTTP) as cluster:
        yield output_of


def case_packed_classes_are_shared(run):
    """`require` runs while the import is under way, which an ES module would not allow."""
    run("node", "-e", """const importing = import("tenure-client");
        const required = require("tenure-client");
        importing.then((imported) => {
          assert.deepStrictEqual({ ...imported }, { ...required });
          for (const name in required) assert.equal(required[name].name, name);
        });""")


def case_packed_in_jest(run, tmp_path):
    (tmp_path / "hold.test.js").write_text(
        f'const {{ KeyBusy, Tenure }} = require("tenure-client");{HOLD}'
        'test("hold", () => expect(isExclusive()).resolves.toBe(true), 60000);')
    run("node", TEST_TOOLS / "jest/bin/jest.js", "--runInBand", "--cacheDirectory=cache")


@pytest.mark.parametrize("tools", [TEST_TOOLS, TOOLS], ids=["old_typescript", "new_typescript"])
@pytest.mark.parametrize("module, suffixes", [("commonjs", ["ts"]), ("node16", ["cts", "mts"])])
def case_packed_in_typescript(module, suffixes, tools, run, tmp_path):
    """The main program also compiles with the previous release's package."""
    install(release.LAST_NODE_CLIENT, tmp_path / "released")
    names = [f"main.{suffix}" for suffix in suffixes]
    sources = [*names, f"released/{names[-1]}"]
    for name in sources:
        (tmp_path / name).write_text(PROGRAM + RELEASED_TYPES)
    run("node", tools / "typescript/lib/tsc.js", "--strict", "--exactOptionalPropertyTypes",
        "--module", module, "--target", "es2022", "--skipDefaultLibCheck", *sources)
    for name in names:
        check(run("node", name.replace("ts", "js")) == "true\n", name)


@pytest.mark.parametrize("name", ["lock.mjs", "lock.cjs"])
@pytest.mark.parametrize("source", ["tenure-client", "./node_modules/tenure-client/lock.mjs"])
def case_packed_in_a_bundle(source, name, run, tmp_path):
    (tmp_path / "main.mjs").write_text(PROGRAM.replace("tenure-client", source))
    run(TOOLS / ".bin/esbuild", "main.mjs", "--bundle", "--platform=node", f"--outfile={name}",
        "--format=esm" if name.endswith("mjs") else "--format=cjs")
    shutil.rmtree(tmp_path / "node_modules")
    said = run("node", name)
    check(said == "true\n", said)


@pytest.mark.parametrize("path", ["./copy.mjs", "./node_modules/tenure-client/tenure.mjs"])
def case_packed_file_is_a_library(path, run, tmp_path):
    shutil.copy(tmp_path / "node_modules/tenure-client/lock.mjs", tmp_path / "copy.mjs")
    (tmp_path / "main.mjs").write_text(PROGRAM.replace("tenure-client", path))
    check(run("node", "main.mjs") == "true\n", "the second hold was not refused")


def case_packs_with_its_own_node_modules(archive, tmp_path):
    """Outside a checkout, `npm ci` and `npm pack` make the same file as a release."""
    package = shutil.copytree(ROOT / "client/node", tmp_path / "elsewhere",
                              ignore=shutil.ignore_patterns("node_modules"))
    for command in ("ci --prefer-offline --no-audit", "pack"):
        subprocess.run(["npm", *command.split()], cwd=package, check=True)
    check((package / archive.name).read_bytes() == archive.read_bytes(), "the packages differ")


@pytest.mark.parametrize("directory", ["client/node", "tests/nodejs"])
def test_lock_file_names_no_registry(directory):
    packages = json.loads((ROOT / directory / "package-lock.json").read_text())["packages"]
    assert not [name for name, package in packages.items() if "resolved" in package]
