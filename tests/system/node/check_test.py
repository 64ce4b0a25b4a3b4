"""`kho-node check` works before init, after it and beside a running node, changes nothing, and
names each problem with its remedy."""

import os
import pathlib
import re
import socket

import pytest

from disks import disk, enter_mount_namespace, freeze
from harness import NODE, Node, Program, path, run, wait_for, with_listen

NAMES = ["configuration", "address", "kernel", "io_engine", "openssl", "directory", "ownership", "file_system",
         "disk_space", "direct_io", "sync_latency", "memory", "locked_memory", "open_files",
         "clock"]
LISTEN = ("--listen", "127.0.0.1:0")


def results(*args, expect=0, prefix=()):
    document = run(*prefix, NODE, "check", *with_listen(args), "--json", expect=expect).json()
    assert document["code"] == ("OK" if expect == 0 else "EFAILED"), "the code: %s" % document
    return {line["name"]: (line["result"], line["message"]) for line in document["checks"]}


def finds(name, result, text, *args, prefix=()):
    found = results(*args, expect=1 if result == "failure" else 0, prefix=prefix)
    assert found[name][0] == result and text in found[name][1], \
        "%s is %s, with '%s': %s" % (name, result, text, found)
    return found


def tree(top):
    """Returns every path below `top` with its time of last change."""
    paths = [os.path.join(directory, name) for directory, _, files in os.walk(top)
             for name in files + ["."]]
    return {one: os.stat(one).st_mtime_ns for one in paths}


def write(name, text):
    with open(path(name), "w") as file:
        file.write(text)
    return path(name)


@pytest.fixture
def node():
    return Node("one", shards=2)


def test_check_before_init_creates_nothing():
    os.makedirs(path("new", "empty", "shard-000"))  # as an interrupted init leaves it
    unchanged = tree(path("new"))
    found = finds("directory", "warning", "kho-node init", path("new", "absent"))
    assert list(found) == NAMES, "every check runs: %s" % found
    assert "median" in found["sync_latency"][1], "the latency is measured: %s" % found
    finds("directory", "warning", "is empty", path("new", "empty"))
    finds("directory", "failure", "not empty", path("new"))
    finds("directory", "failure", "mount its disk", path("new", "no-parent", "data"))
    os.symlink("nowhere", path("dangling"))
    finds("directory", "failure", "symbolic link", path("dangling"))
    assert tree(path("new")) == unchanged, "nothing was created or removed"


def test_check_after_init_is_readable_and_changes_nothing(node):
    unchanged = tree(node.data)
    assert list(finds("directory", "ok", "2 shards; no node", node.data)) == NAMES, "every check runs"
    lines = run(NODE, "check", node.data, *LISTEN).text.splitlines()
    assert (all(len(line) <= 80 or node.data in line for line in lines) and
            any(line.split()[:3] == ["ok", "I/O", "engine"] for line in lines) and
            lines[-1].startswith("0 failures")), "the text is readable: %s" % lines
    assert tree(node.data) == unchanged, "the data directory is unchanged"


def test_too_little_memory_and_disk_are_warnings(node):
    found = finds("memory", "warning", "lower --memory", node.data,
                  "--memory", "16T", "--reserve", "16T")
    assert "enlarge the volume" in found["disk_space"][1], "the volume is too small: %s" % found


def test_low_resource_limits_are_warnings(io_engine, node):
    unprivileged = ("setpriv", "--bounding-set=-ipc_lock") if os.geteuid() == 0 else ()
    found = finds("open_files", "warning", "ulimit -n", node.data,
                  prefix=("prlimit", "--nofile=500", "--memlock=4194304", *unprivileged))
    assert found["locked_memory"][0] == {"uring": "warning", "posix": "ok"}[io_engine], found


@pytest.mark.parametrize("io_engine", ["uring"], indirect=True)
def test_idle_shards_are_not_in_iowait(clusters, io_engine):
    """Only an old kernel may have an explanation instead. Linux counts the threads in iowait only for
    the whole machine, so the node has enough shards to stand out."""
    def threads_in_iowait():
        return int(re.search(r"procs_blocked (\d+)", pathlib.Path("/proc/stat").read_text())[1])

    if "iowait" in results(path("data"))["io_engine"][1]:
        assert tuple(map(int, re.findall(r"\d+", os.uname().release)[:2])) < (6, 15)
        return

    before, counts = threads_in_iowait(), []
    clusters.member("a", shards=8).start()

    def stays_low():
        counts.append(threads_in_iowait())
        return sum(count < before + 4 for count in counts[-20:]) > 15

    wait_for("the shards are idle without iowait", stays_low, within=300)


@pytest.mark.parametrize("device", ["sda", "sda/sda1"])
def test_large_physical_sectors_are_a_warning(device):
    """A directory stands in for sysfs. The stage `kernels` repeats this with emulated disks."""
    enter_mount_namespace()
    mount = disk("sectors", 100 << 20)
    number = os.stat(mount).st_dev
    os.makedirs(path("block/sda/queue"))
    os.makedirs(path("block/sda/sda1"))
    os.symlink(device, path("block/%d:%d" % (os.major(number), os.minor(number))))
    prefix = ("unshare", "--mount", "sh", "-c", 'mount --bind "$0" /sys/dev/block && exec "$@"', path("block"))

    write("block/sda/queue/physical_block_size", "16384\n")
    finds("direct_io", "warning", "physical sectors of 16384 bytes", mount + "/data", prefix=prefix)
    write("block/sda/queue/physical_block_size", "512\n")
    finds("direct_io", "ok", "supported", mount + "/data", prefix=prefix)


def test_hung_disk_is_a_failure(io_engine):
    enter_mount_namespace()
    mount = disk("hung", 100 << 20)
    thaw = freeze(mount)
    output = write("output", "")
    check = Program("sh", "-c", 'exec "$@" >"$0"', output, NODE, "check", mount + "/data", *LISTEN)
    wait_for("the summary while the disk hangs", lambda: "1 failure" in run("cat", output).text, 60)
    assert "the disk does not respond" in " ".join(run("cat", output).text.split())
    thaw()
    check.wait(expect=1)


def test_configuration_is_checked(node):
    good = write("good.conf", "data = %s\n" % node.data)
    finds("directory", "ok", node.data, "--config", good)
    finds("configuration", "warning", "another data directory", path("other"), "--config", good)
    bad = write("bad.conf", "memroy = 1G\n")
    assert list(finds("configuration", "failure", "line 1", node.data, "--config", bad)) == NAMES, \
        "the other checks run although the file is invalid"
    finds("configuration", "failure", "160 MiB", node.data, "--memory", "100M")
    assert list(results("--config-only", "--config", good)) == ["configuration"], "--config-only"
    results("--config-only", "--config", bad, expect=1)


def test_unusable_address_is_a_failure(node):
    finds("address", "failure", "--insecure", node.data, "--listen", "0.0.0.0:0")
    with socket.create_server(("127.0.0.1", 0)) as taken:
        finds("address", "failure", "in use", node.data,
              "--listen", "127.0.0.1:%d" % taken.getsockname()[1])


def test_directory_is_required():
    assert run(NODE, "check", "--json", expect=2).json()["code"] == "EUSAGE", "DIR is required"


def test_directory_that_others_can_read_is_a_warning(node):
    os.chmod(node.data, 0o755)
    finds("ownership", "warning", "chmod 700", node.data)


@pytest.mark.skipif(os.geteuid() != 0, reason="changing the owner of a file requires root")
def test_shard_of_another_user_is_a_failure(node):
    shard = os.path.join(node.data, "shard-001")
    os.chown(shard, 12345, 12345)
    finds("ownership", "failure", "shard-001", node.data)


def test_missing_shard_is_a_failure(node):
    shard = os.path.join(node.data, "shard-001")
    os.rename(shard, path("away"))
    finds("directory", "failure", "mount its disk", node.data)


def test_running_node_is_not_disturbed(node):
    node.start()
    found = finds("directory", "ok", "pid %d" % node.process.pid, node.data,
                  "--listen", "127.0.0.1:%d" % node.port)
    assert list(found) == NAMES, "every check runs: %s" % found
    node.process.terminate()
    assert node.wait() == 0, "the node was not disturbed"
    finds("directory", "ok", "no node is running", node.data)
