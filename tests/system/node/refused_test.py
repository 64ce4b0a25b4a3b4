"""If io_uring is not allowed or the data directory is not writable, the node reports the cause and
the remedy, and exits with the documented code."""

import ctypes
import errno
import os
import struct
import subprocess

from harness import NODE, check, done, path, run, say

IO_URING_SETUP = 425  # the same on x86-64, arm64 and riscv64


def forbid_io_uring(code):
    """Installs a seccomp filter like that of a container runtime. Runs between fork and exec."""
    load, jump_equal, ret = 0x20, 0x15, 0x06
    allow, fail_with = 0x7FFF0000, 0x00050000
    steps = [(load, 0, 0, 0), (jump_equal, 0, 1, IO_URING_SETUP), (ret, 0, 0, fail_with | code),
             (ret, 0, 0, allow)]
    filters = ctypes.create_string_buffer(b"".join(struct.pack("<HBBI", *s) for s in steps))
    program = struct.pack("@HP", len(steps), ctypes.addressof(filters))
    libc = ctypes.CDLL(None, use_errno=True)
    set_no_new_privileges, set_seccomp, mode_filter = 38, 22, 2
    if libc.prctl(set_no_new_privileges, 1, 0, 0, 0) or \
            libc.prctl(set_seccomp, mode_filter, program, 0, 0):
        os._exit(99)


def refused(text, *args, code, expected_texts, before=None):
    say(text)
    result = subprocess.run(args, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE,
                            stderr=subprocess.STDOUT, timeout=20, preexec_fn=before)
    output = result.stdout.decode(errors="replace")
    check(result.returncode == code,
          "expected exit code %d, got %d: %s" % (code, result.returncode, output))
    for name in expected_texts:
        check(name in output, "the output should contain '%s': %s" % (name, output))


run(NODE, "init", path("data"))
serve = (NODE, "run", path("data"), "--listen", "127.0.0.1:0")
refused("a seccomp filter returns EPERM", *serve, code=3,
        before=lambda: forbid_io_uring(errno.EPERM),
        expected_texts=["io_uring", "seccomp", "allow"])
refused("the kernel returns ENOSYS", *serve, code=3,
        before=lambda: forbid_io_uring(errno.ENOSYS), expected_texts=["io_uring", "Linux 5.15"])
if os.geteuid() == 0:
    unshared = ["unshare", "--mount", "sh", "-c"]
    mount = "mount --bind '%s' '%s' && mount -o remount,bind,ro '%s' && exec " % ((path("data"),) * 3)
    probe = subprocess.run([*unshared, mount + "true"], stderr=subprocess.DEVNULL)
    if probe.returncode == 0:
        refused("a read-only file system", *unshared, mount + "'%s' run '%s' --listen 127.0.0.1:0" %
                (NODE, path("data")), code=4,
                expected_texts=[path("data"), "Read-only", "read-write"])
done()
