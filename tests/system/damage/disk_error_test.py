"""After a failed write, a node names the error, and gives the advice that fits it. The stage `kernels`
repeats this with real file systems on failing devices."""

import errno
import os
import re

import pytest

from harness import NODE, STATUS, path, run, wait_for
from preloading import preloaded

ADVICE = {"EIO": "mounting again", "EROFS": "mounting again", "EREMOTEIO": "mounting again", "ENOSPC": "thin pool"}


def failing_disk():
    return {**preloaded("libpoor_disk.so"), "KHO_IO_ENGINE": "posix", "KHO_DISK_ERROR": path("error")}


def fail_writes(name):
    os.symlink(str(getattr(errno, name)), path("error"))


@pytest.mark.slow
@pytest.mark.parametrize("name", ADVICE)
def test_log_names_the_error_and_the_remedy(clusters, name):
    node = clusters.member("c", environment=failing_disk())
    members = clusters.of([clusters.member("a"), clusters.member("b"), node])
    fail_writes(name)

    def logged():
        members.kho("put", "records", "key", "value")
        return re.search(r"\(%s\).*%s" % (name, ADVICE[name]), node.log())

    wait_for("the node reports the error", logged)
    assert not re.search(r"error \d", node.log())

    def advised():
        members.kho("put", "records", "key", "value")
        return ADVICE[name] in members.kho(*STATUS, "--json", expect=None).text

    wait_for("the status gives the advice", advised)
    node.kill()


@pytest.mark.parametrize("name", ADVICE)
def test_check_gives_the_remedy(name):
    fail_writes(name)
    result = run(NODE, "check", path("data"), "--listen", "127.0.0.1:0", "--json", environment=failing_disk(),
                 expect=1)
    assert os.strerror(getattr(errno, name)) in result.text and ADVICE[name] in result.text
