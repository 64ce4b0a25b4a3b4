"""The wheel and the jar work on a machine that has neither libkho nor its less common dependencies.

--set directory=DIR tests the artifacts of node/dist/build-packages. By default, the test builds them
around the library that belongs to KHO_BIN.
"""

import glob
import os
import shutil
import site
import sys
import zipfile
from pathlib import Path

import pytest

from dependencies import JNA
from harness import BIN, ROOT, path, run

pytestmark = [pytest.mark.slow, pytest.mark.unsanitized, pytest.mark.timeout(600)]

BUNDLED = ["uv", "jansson", "lz4", "xxhash"]
# Both programs also fail if the bundled host relay does not start.
PYTHON = """import kho; c = kho.connect(); c.put('notes', 'python', 'xin chào'); print(c.get('notes', 'python').decode())
assert not c.counters().get('relay.not_shared')"""
JAVA = """class Hello { public static void main(String[] args) { try (var c = kho.Client.open()) {
    if (c.counters().getOrDefault("relay.not_shared", 0L) != 0) System.exit(1);
    System.out.println(c.put("notes", "java".getBytes(), "hello".getBytes()).version()); } } }"""


def without_libraries(*command, **options):
    """Runs a command in a mount namespace in which the system's copies of the libraries are empty."""
    files = {os.path.realpath(file) for name in ["kho", *BUNDLED] for directory in ("/usr/lib/*", "/usr/local/lib")
             for file in glob.glob(f"{directory}/lib{name}.so*")}
    hide = "".join(f"mount --bind /dev/null {file}; " for file in files)
    return run("unshare", "--mount", "sh", "-ec", hide + 'exec "$@"', "sh", *command, **options)


def test_wheel_and_jar_work_without_libkho(bindings, clusters, settings, client_mode):
    bindings.script("python")
    if os.geteuid() != 0 or not shutil.which("patchelf"):
        pytest.skip("it needs root and the tools of tests/lib/install-deps --packages")
    bindings.script("java")
    library, directory = f"{BIN}/../lib/libkho.so.1", settings(directory="").directory
    if not directory:
        directory = path()
        run(f"{ROOT}/client/dist/build-clients", library, directory, within=300)
    (wheel,), (jar,) = glob.glob(f"{directory}/kho-*.whl"), glob.glob(f"{directory}/kho-client-*.jar")
    assert wheel.endswith(f"-py3-none-linux_{os.uname().machine}.whl")
    for artifact in wheel, jar:
        with zipfile.ZipFile(artifact) as archive:
            licences = {name.rsplit(".", 1)[1] for name in archive.namelist() if "/LICENSE." in name}
        assert licences == {"kho", *BUNDLED}

    cluster = clusters.local("notes")
    environment = {"KHO_CLUSTER": cluster.seeds(), "KHO_LIBRARY": "", **cluster.as_service()}
    environment["PYTHONPATH"] = os.pathsep.join(site.getsitepackages())  # for pip and cffi
    run(sys.executable, "-m", "venv", "--without-pip", "venv")
    run(path("venv/bin/python"), "-m", "pip", "install", "--no-index", wheel, environment=environment, within=300)
    python = (path("venv/bin/python"), "-c", PYTHON)
    assert without_libraries(*python, environment=environment).text == "xin chào\n"
    unbundled = without_libraries(*python, environment=environment | {"KHO_LIBRARY": library}, expect=1)
    assert "cannot load libkho" in str(unbundled), "the ordinary libkho cannot be loaded there"

    Path(path("Hello.java")).write_text(JAVA, encoding="ascii")
    java = without_libraries("java", "--enable-native-access=ALL-UNNAMED", "-cp", f"{jar}:{JNA}",
                             "Hello.java", environment=environment, within=300)
    assert java.out.decode().strip() == cluster.kho("stat", "notes", "java", "--json").json()["version"]
