"""A node with a full disk refuses writes before acknowledging them, and reports the cause. Reads
still succeed, deletes use the reserve, and writes resume when space is freed.

The disk is a small file system image that is mounted only for this test. The test is skipped
without root or a loop device.
"""

import ctypes
import os
import subprocess

from harness import NODE, STATUS, Cluster, check, done, path, say, skip, wait_for

MIB = 1 << 20
SIZE = 1400 * MIB  # a node keeps 1 GiB free by default


def mount():
    """Mounts the image in a private mount namespace, which disappears with the test's last process.
    Returns False if that is not possible."""
    clone_newns = 0x20000
    if os.geteuid() != 0 or ctypes.CDLL(None).unshare(clone_newns) != 0:
        return False
    os.mkdir(path("disk"))
    with open(path("image"), "wb") as image:
        image.truncate(SIZE)
    for args in (("mount", "--make-rprivate", "/"),
                 ("mkfs.ext4", "-q", "-m", "0", "-E", "nodiscard", path("image")),
                 ("mount", "-o", "loop", path("image"), path("disk"))):
        try:
            if subprocess.run(args, stderr=subprocess.PIPE).returncode != 0:
                return False
        except FileNotFoundError:
            return False
    return True


def free():
    stat = os.statvfs(path("disk"))
    return stat.f_bavail * stat.f_frsize


def fill(leave):
    """Grows a ballast file until only `leave` bytes of the disk are free."""
    with open(path("disk", "ballast"), "ab") as ballast:
        os.posix_fallocate(ballast.fileno(), 0, os.path.getsize(ballast.name) + free() - leave)


def free_space():
    os.unlink(path("disk", "ballast"))


def put(key, value="v", expect=0):
    return cluster.kho("put", "records", key, value, expect=expect, within=20)


def wait_refused(what, *args):
    # Each node checks its free space once per second. Until all have done so, some accept writes
    # that others refuse.
    def refused():
        result = cluster.kho(*args, expect=None, within=20)
        check(result.code in (0, 4, 6), "the write is accepted, in doubt or refused: %s" % result)
        return result if result.code == 6 else None
    result = wait_for(what, refused)
    check("reserved space" in result.text, "the error names the cause: %s" % result)


def wait_accepted(what, *args):
    wait_for(what, lambda: cluster.kho(*args, expect=None, within=20).code == 0)


if not mount():
    skip("mounting a file system image requires root and a loop device")

cluster = Cluster(directory="disk/cluster")
try:
    for number in range(20):
        put("key-%d" % number, "value %d" % number)

    say("only the reserve is free: puts are refused, but deletes and reads succeed")
    fill(700 * MIB)
    wait_refused("a put is refused", "put", "records", "more", "v")
    for number in range(20):
        check(cluster.kho("get", "records", "key-%d" % number).out == b"value %d" % number,
              "reads still succeed")
    cluster.kho("get", "records", "more", expect=None)
    cluster.kho("del", "records", "key-19")
    cluster.kho("get", "records", "key-19", expect=1)
    result = cluster.kho("import", "records", "-", "--format", "lines", stdin=b"x\n" * 5, expect=6)
    check("reserved space" in result.text, "an import reports the full disk: %s" % result)
    for name in cluster.names:
        wait_for("node %s logs the change in free space" % name,
                 lambda: "the disk is full to its reserve" in cluster.log(name))
    check("disk low" in cluster.kho(*STATUS, expect=3).text,
          "kho status reports the full disk")

    say("less than half of the reserve is free: deletes are refused too")
    fill(300 * MIB)
    wait_refused("a del is refused", "del", "records", "key-18")
    check(cluster.kho("get", "records", "key-17").out == b"value 17", "reads still succeed")

    say("no space is free: nodes start and serve reads")
    fill(0)
    for name in cluster.names:
        cluster.stop(name)
        cluster.start(name)
    check(cluster.kho("get", "records", "key-17").out == b"value 17", "reads still succeed")
    wait_refused("a put is refused", "put", "records", "more", "v")
    check("disk full" in cluster.kho(*STATUS, expect=3).text, "kho status reports the full disk")

    say("writes resume when space is freed")
    free_space()
    wait_accepted("a put is accepted", "put", "records", "more", "after")
    check(cluster.kho("get", "records", "more").out == b"after", "the new value is read back")
    for name in cluster.names:
        wait_for("node %s logs the change in free space" % name,
                 lambda: "the disk has free space again" in cluster.log(name))
        check(cluster.log(name).count("the disk is full to its reserve") == 2,
              "the full disk is logged once, and again after the restart")
    cluster.kho("repair", within=60)
    cluster.kho("verify")
    cluster.kho("local", "down")

    say("without a reserve, the disk fills during writes, and accepted writes survive")
    for name in cluster.names:
        log = open(path(name + ".log"), "ab")
        port = cluster.local_status()[name]["port"]
        process = subprocess.Popen(
            [NODE, "run", cluster.data(name), "--listen", "127.0.0.1:%d" % port, "--reserve", "0"],
            stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        with open(os.path.join(cluster.dir, name, "pid"), "w", encoding="ascii") as file:
            file.write("%d\n" % process.pid)  # lets `kho local` manage the process
    wait_accepted("the cluster serves", *STATUS)
    fill(40 * MIB)  # a segment is 32 MiB, so only one node can create another
    with open(path("blob"), "wb") as blob:
        blob.write(os.urandom(4 * MIB))
    stored = 0
    while True:
        result = cluster.kho("put", "records", "blob-%d" % stored, "@" + path("blob"), expect=None,
                             within=30)
        if result.code != 0:
            break
        stored += 1
        check(stored < 100, "the disk fills within 100 writes")
    check(result.code in (4, 6), "the write is refused or in doubt: %s" % result)
    check(stored > 0, "some writes succeeded before the disk filled")
    cluster.kho("get", "records", "key-3")
    with open(path("blob"), "rb") as blob:
        want = blob.read()
    for number in range(stored):
        check(cluster.kho("get", "records", "blob-%d" % number).out == want, "blob %d" % number)
    free_space()
    wait_accepted("writes are accepted again", "put", "records", "last", "v")
    wait_accepted("replicas are repaired", "repair")
    cluster.kho("verify")
    for number in range(stored):
        check(cluster.kho("get", "records", "blob-%d" % number).out == want, "blob %d" % number)
finally:
    cluster.end()
    subprocess.run(["umount", path("disk")], stderr=subprocess.DEVNULL)
done()
