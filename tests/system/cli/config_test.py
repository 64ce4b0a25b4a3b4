"""kho takes its global options from the command line, the environment and the configuration files,
in that order, and a local cluster never falls back to the cluster that a file names."""

import os
import shutil

import pytest

from harness import AGENT, KHO, ROOT, Program, path, run


def write(name, text):
    os.makedirs(os.path.dirname(path(name)), exist_ok=True)
    with open(path(name), "w") as file:
        file.write(text)
    return path(name)


def kho(*args, expect=0, prefix=(), **environment):
    return Program(*prefix, KHO, *args, environment=environment).wait(expect=expect)


def seeds_tried(*args, **environment):
    """Returns the error of a command whose seeds do not respond. It names them and the deadline."""
    return kho("collection", "ls", *args, expect=3, **environment).text


@pytest.fixture
def home():
    """Writes the user's file, and returns an environment in which kho finds it."""
    write("home/.config/kho/kho.conf", "[kho]\n  cluster = 127.0.0.1:1 ; a comment\ndeadline = 100ms\n")
    return dict(KHO_CONFIG="", XDG_CONFIG_HOME="", HOME=path("home"))


@pytest.fixture
def shipped():
    """A copy of the file that the package installs."""
    return shutil.copy(os.path.join(ROOT, "client/dist/kho.conf"), path("shipped.conf"))


@pytest.fixture(scope="module")
def production(clusters):
    """The configuration files of these tests name no certificates."""
    return clusters.local("production", secure=False)


@pytest.fixture(scope="module")
def seed(production):
    return "127.0.0.1:%d" % production.port("a")


@pytest.mark.quick
def test_each_source_overrides_the_next_option_by_option(home):
    write("xdg/kho/kho.conf", "# %s\ncluster = 127.0.0.1:2\ndeadline = 100ms\n" % ("long " * 100))
    text = seeds_tried(**home)
    assert "127.0.0.1:1 " in text and "0.1 s" in text, "the user's file applies: " + text
    assert "127.0.0.1:2 " in seeds_tried(**dict(home, XDG_CONFIG_HOME=path("xdg"))), "XDG_CONFIG_HOME"
    assert "127.0.0.1:2 " in seeds_tried(**dict(home, KHO_CONFIG=path("xdg/kho/kho.conf"))), "KHO_CONFIG"
    assert "127.0.0.1:3 " in seeds_tried(KHO_CLUSTER="127.0.0.1:3", **home), "KHO_CLUSTER overrides files"
    text = seeds_tried("--cluster", "127.0.0.1:4", "--deadline", "200ms", KHO_CLUSTER="127.0.0.1:3", **home)
    assert "127.0.0.1:4 " in text and "0.2 s" in text, "the command line overrides all: " + text


def test_file_of_the_user_overrides_that_of_the_system(own_network, home):
    """The privilege that allows a network namespace also allows a private /etc."""
    write("etc/kho/kho.conf", "cluster = 127.0.0.1:5\ndeadline = 300ms\n")
    write("other/kho/kho.conf", "cluster = 127.0.0.1:6\n")
    private = ("unshare", "--mount", "sh", "-c", 'mount --bind etc /etc && exec "$@"', "sh")
    text = seeds_tried(prefix=private, **dict(home, HOME=path("nobody")))
    assert "127.0.0.1:5 " in text, "the system's file applies: " + text
    text = seeds_tried(prefix=private, **dict(home, XDG_CONFIG_HOME=path("other")))
    assert "127.0.0.1:6 " in text and "0.3 s" in text, "the user's file overrides one option: " + text


@pytest.mark.quick
@pytest.mark.parametrize("line, remedy", [
    ("clutser = a", "did you mean 'cluster'"), ("cluster", "name = value"),
    ("cluster =", "give a value"), ("cluster = a:0", "from 1 to 65535"),
    ("deadline = 5", "for example 5s"), ("etcd = ftp://a", "write http://"),
    ("json = yes", "command line"), pytest.param("cluster = " + "a," * 40000, "limit of 64 KiB", id="long line"),
])
def test_error_names_the_file_the_line_and_the_remedy_and_does_not_prevent_help(line, remedy):
    bad = write("bad.conf", "purpose = test\n\n%s\n" % line)
    seeds = {} if line.startswith("cluster") else {"KHO_CLUSTER": "127.0.0.1:1"}
    error = kho("collection", "ls", "--json", expect=2, KHO_CONFIG=bad, **seeds).json()
    assert (error["code"] == "EUSAGE" and bad + ", line 3: " in error["message"] and
            remedy in error["message"]), "the error for '%s': %s" % (line, error)
    kho("help", "status", KHO_CONFIG=bad)


@pytest.mark.quick
def test_missing_file_is_reported():
    assert "KHO_CONFIG" in kho("status", expect=2, KHO_CONFIG=path("missing")).text, "a missing file"


@pytest.mark.quick
def test_shipped_file_names_no_cluster(shipped):
    assert "no cluster was given" in kho("status", expect=2, KHO_CONFIG=shipped).text


@pytest.mark.quick
def test_repair_daemon_keeps_the_other_sources_when_it_merges_its_own_file(seed):
    for environment in (dict(KHO_CONFIG=write("seed.conf", "cluster = %s\n" % seed)), dict(KHO_CLUSTER=seed)):
        daemon = Program(AGENT, "repair", "--json", "--config", write("repair.conf", ""),
                         environment=environment)
        assert any(b'"watching"' in line for line in daemon.process.stdout), \
            "the daemon finds the cluster through %s" % environment
        daemon.stop()


@pytest.mark.quick
def test_local_cluster_uses_neither_the_cluster_nor_the_etcd_of_a_file(clusters, seed, shipped):
    conf = write("production.conf", "cluster = %s\netcd = 127.0.0.1:1\netcd-password-file = none\n" % seed)
    os.mkdir(path("kho-local"))
    assert "holds no local cluster" in kho("collection", "ls", expect=2, KHO_CONFIG=conf).text, \
        "a damaged local cluster does not fall back to the file"
    trial = clusters.local("trial", directory="kho-local", secure=False)
    result = kho("local", "up", KHO_CONFIG=conf)
    assert "names another cluster" in result.text and "etcd" not in trial.local_status(), str(result)
    assert "names another cluster" not in kho("local", "up", KHO_CONFIG=shipped).text
    result = kho("collection", "ls", KHO_CONFIG=conf)
    assert b"trial" in result.out and b"using the local cluster" in result.err, str(result)
    assert b"trial" in kho("collection", "ls", "--dir", trial.dir, KHO_CONFIG=conf, KHO_CLUSTER=seed).out, \
        "--dir overrides the environment and the file"
    assert "different clusters" in kho("collection", "ls", expect=2, KHO_CLUSTER=seed).text, \
        "KHO_CLUSTER does not silently override a local cluster"
    kho("collection", "ls", KHO_CLUSTER="127.0.0.1:%d" % trial.port("b"))
    assert b"production" in run(KHO, "collection", "ls", "--cluster", seed).out, "--cluster decides"
