"""Runs the commands of the README and the admins' guides as they are written, on nodes that listen on loopback.

The test's directory stands for the admin's machine. Each party has a copy of its certificate
directory, as it would on a machine of its own, and the test installs files where the guide says so.
"""

import contextlib
import os
import pathlib
import re
import shutil
import textwrap

from harness import BIN, KHO, ROOT, Program, check, path, run, wait_for

GUIDES = os.path.join(os.path.dirname(__file__), "../../../node/doc")


def blocks(page, heading):
    """Returns the indented blocks under a heading, in their order."""
    with open(os.path.join(GUIDES, page), encoding="utf-8") as file:
        unfenced = re.sub(r"^```.*?^```$", "", file.read(), flags=re.M | re.S)
    parts = re.split(r"^#+ (.*)\n", unfenced, flags=re.M)
    text = dict(zip(parts[1::2], parts[2::2]))[heading]
    return [textwrap.dedent(block) for block in re.findall(r"(?<=\n\n)(?: {4,}.*\n)+", "\n" + text)]


def readme_script(directory, programs, libraries, container=False):
    """Makes `directory` look like a source tree after its build, saves the README's program there, and returns
    the commands of its section "Try it" as one script, without the lines that build kho. The S3 guide's
    trial comes before the last command, which removes the cluster."""
    tree = pathlib.Path(directory)
    (tree / "build").mkdir(parents=True)
    (tree / "build/bin").symlink_to(programs)
    (tree / "build/lib").symlink_to(libraries)
    (tree / "client").symlink_to(os.path.join(ROOT, "client"))
    readme = pathlib.Path(ROOT, "README.md")
    source = re.search(r"^```python\n(.*?)^```$", readme.read_text(encoding="utf-8"), re.M | re.S)[1]
    (tree / "hello.py").write_text(source, encoding="utf-8")

    build, *use = (block.splitlines() for block in blocks(readme, "Try it"))
    variables = [line for line in build if not line.startswith(("tests/lib/install-deps ", "cmake "))]
    start = [blocks("install.md", "Try kho in a container")[2].strip()] if container else []
    *commands, removal = variables + start + [line for line in sum(use, []) if " -m venv " not in line]
    commands += blocks("s3.md", "Try it")[0].splitlines() + [removal]

    # The tests' virtual environment stands for the README's, which needs the package index.
    # "set -e" would ignore a failure before "&&".
    venv = os.environ.get("KHO_TOOLS", ROOT + "/build-tools") + "/python"
    return f"cd '{tree}'; export PATH='{venv}/bin':/usr/bin:$PATH PYTHONDONTWRITEBYTECODE=1\n" + "".join(
        "{ %s\n} </dev/null || exit\n" % command for command in commands)


def check_readme_output(text):
    check(text.count("xin chào") == 2, "the command line and Python each print the record: " + text)
    shown = re.findall(r"^```text\n(.*?)^```$", pathlib.Path(ROOT, "README.md").read_text(encoding="utf-8"), re.M | re.S)
    check(shown[-1] in text, "the commands print what the README shows: " + text)
    check(" 3893 numbers.txt\n" in text, "the bucket lists the file: " + text)


def installed(role, name):
    return path("machines", role, name)


def install(role, *names):
    """Copies certificate directories from the CA to their machines."""
    for name in names:
        shutil.copytree(path("pki", role, name), installed(role, name), dirs_exist_ok=True)


def install_roots():
    for role in os.listdir(path("machines")):
        for name in os.listdir(path("machines", role)):
            for roots in filter(os.path.exists, (path("pki", "ca.old.pem"), path("pki", "ca.pem"))):
                shutil.copy(roots, installed(role, name))


def hexed(*texts):
    return " ".join(text.encode().hex() for text in texts)


class Site:
    """The three nodes of the guides' examples. They are not started yet."""

    def __init__(self, clusters):
        self.nodes = [clusters.member(name, certs=installed("node", name)) for name in "abc"]
        self.addresses = [node.address for node in self.nodes]
        self.seeds = ",".join(self.addresses)

    def start_secured(self):
        """Starts the nodes with the certificates in pki."""
        install("node", *"abc")
        for node in self.nodes:
            node.start()

    def follow(self, commands, certs="pki/admin/lan", **options):
        """Runs a block of a guide. Only the addresses of the nodes are adapted."""
        for number, address in enumerate(self.addresses, 1):
            commands = commands.replace("10.0.0.%d:7700" % number, address)
        environment = {"PATH": BIN + os.pathsep + os.environ["PATH"], "KHO_CLUSTER": self.seeds,
                       **({"KHO_CERTS": certs} if certs else {})}
        return Program("bash", "-ec", commands, environment=environment).wait(**options)

    def kho(self, *args, certs="pki/admin/lan", **options):
        return run(KHO, "--cluster", self.seeds, *(("--certs", certs) if certs else ()), *args,
                   **options)

    def check_refused(self, code, *args, certs):
        error = self.kho(*args, "--json", certs=certs, expect=10).json()
        check(error["code"] == code, "%s gets %s, not %s" % (certs, code, error))

    @contextlib.contextmanager
    def reloading(self):
        """Waits until the running nodes have noticed the files that the block replaces."""
        counts = {node: node.log().count("certificate reloaded")
                  for node in self.nodes if node.running()}
        yield
        for node, count in counts.items():
            wait_for("a reload of node " + node.name,
                     lambda: node.log().count("certificate reloaded") > count)


class Client:
    """A process that keeps one client open (see tests/README.md for its commands)."""

    def __init__(self, seeds, certs=None):
        self.program = Program(os.path.join(BIN, "conformance_driver"))
        response = self.call("open " + seeds + (" certs=" + certs if certs else "") + " --blocking")
        check(response == ["ok"], "the client opens: %s" % response)

    def call(self, command):
        """Returns the lines of the response."""
        process, lines = self.program.process, []
        process.stdin.write(command.encode() + b"\n")
        process.stdin.flush()
        while not lines or lines[-1].split(" ")[0] not in ("ok", "error", ""):
            lines.append(process.stdout.readline().decode().strip())
        return lines

    def get(self, collection, key):
        """Returns the value, or the text of the failure."""
        response = self.call("get " + hexed(collection, key))
        if response[-1] != "ok" or not response[0].startswith("record OK "):
            return " ".join(response)
        return bytes.fromhex(response[0].split()[4]).decode()

    def connections(self):
        """Returns the identities of the process's open sockets."""
        directory, links = "/proc/%d/fd/" % self.program.process.pid, set()
        for number in os.listdir(directory):
            with contextlib.suppress(FileNotFoundError):
                links.add(os.readlink(directory + number))
        return {link for link in links if link.startswith("socket:")}

    def close(self):
        self.program.wait()
