"""Small file systems that a test can fill or freeze. Without root or a loop device, the test is
skipped."""

import ctypes
import os
import subprocess

from pytest import skip

from harness import add_cleanup, check, path, run


def enter_mount_namespace():
    """Enters a private mount namespace, which disappears with the test's last process."""
    clone_newns = 0x20000
    if os.geteuid() != 0 or ctypes.CDLL(None, use_errno=True).unshare(clone_newns) != 0:
        skip("mounting requires root (CAP_SYS_ADMIN)")
    if subprocess.run(("mount", "--make-rprivate", "/"), check=False).returncode != 0:
        skip("cannot make the mounts private")


def disk(name, size):
    """Creates and mounts an ext4 image. Returns the mount point."""
    directory, image = path("disk-" + name), path("image-" + name)
    os.mkdir(directory)
    with open(image, "wb") as file:
        file.truncate(size)
    run("mkfs.ext4", "-q", "-m", "0", "-E", "nodiscard", image)
    result = run("mount", "-o", "loop", image, directory, expect=None)
    if result.code != 0:
        skip("cannot mount a file system image: %s" % result.text.strip())
    add_cleanup(lambda: subprocess.run(("umount", directory), check=False))
    return directory


def fill_disk(directory):
    """Grows the file `ballast` in the directory until its disk is full."""
    with open(os.path.join(directory, "ballast"), "ab") as file:
        size = os.path.getsize(file.name)
        for unit in (1 << 20, 4096):
            while True:
                try:
                    os.posix_fallocate(file.fileno(), size, unit)
                except OSError:
                    break
                size += unit


def freeze(directory):
    """Blocks all writes to a file system, and returns a function that thaws it. A separate process
    holds it frozen, so that it thaws even if the test is killed."""
    guard = subprocess.Popen(
        ["sh", "-c", 'fsfreeze --freeze "$0" && echo frozen; read line; fsfreeze --unfreeze "$0"',
         directory], stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True)

    def thaw():
        guard.stdin.close()
        guard.wait()
    add_cleanup(thaw, before_processes=True)
    check(guard.stdout.readline() == b"frozen\n", "the file system is frozen")
    return thaw
