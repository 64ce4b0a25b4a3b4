"""If the data directory is not writable, the node reports the cause and the remedy, and exits
with the documented code."""

import pytest

from harness import NODE, path, run


def test_read_only_file_system_is_refused():
    run(NODE, "init", path("data"))
    read_only = ("unshare", "--mount", "sh", "-c",
                 'mount --bind "$0" "$0" && mount -o remount,bind,ro "$0" && exec "$@"', path("data"))
    if run(*read_only, "true", expect=None).code != 0:
        pytest.skip("mounting requires root (CAP_SYS_ADMIN)")
    result = run(*read_only, NODE, "run", path("data"), "--listen", "127.0.0.1:0", expect=4, within=20)
    for text in path("data"), "Read-only", "read-write":
        assert text in result.text
