"""kho-node rejects every invalid option and every unusable data directory with an error that names
it, and with the documented exit code."""

import os
import pty
import socket

import pytest

from harness import NODE, Node, add_cleanup, path, run, start_subprocess, wait_for
from members import free_ports


def accepts_connections(port):
    try:
        with socket.create_connection(("127.0.0.1", port), timeout=1):
            return True
    except OSError:
        return False


def refused(code, *args, expected_texts):
    result = run(NODE, *args, expect=code)
    for text in expected_texts:
        assert text in result.text, "the output should contain '%s': %s" % (text, result)


@pytest.mark.parametrize("command, texts", [
    ("", ["no command"]),
    ("frobnicate", ["frobnicate", "init, run"]),
    ("run", ["no data directory given"]),
    ("run x --memory 1", ["--memory", "'1'", "64.0 MiB"]),
    ("run x --memory 12Q", ["--memory", "12Q"]),
    ("run x --memory 64M", ["--memory 64.0 MiB", "1 shard", "80 MiB"]),
    ("run x --connections 0", ["--connections", "1 to 16384"]),
    ("run x --scrub-days 3651", ["--scrub-days", "0 to 3650"]),
    ("run x --busy-poll-us -1", ["--busy-poll-us", "1000"]),
    ("run x --log-level loud", ["--log-level", "loud", "warning"]),
    ("run x --log-format xml", ["--log-format", "text or json"]),
    ("run x --listen 7700", ["--listen", "7700", "HOST:PORT"]),
    ("run x --listen ::1:7700", ["--listen", "[IPV6]:PORT"]),
    ("run x --listen 127.0.0.1:65536", ["--listen", "65535"]),
    ("run x --listen 0.0.0.0:0", ["0.0.0.0:0", "TLS", "--insecure"]),
    ("run x --listen", ["--listen needs a value"]),
    ("run x --nonsense", ["--nonsense"]),
    ("run x y", ["'y'", "'x'"]),
    ("init", ["no data directory given"]),
    ("init x --segment-size 31M", ["--segment-size", "32.0 MiB", "256 MiB"]),
    ("init x --segment-size 33554433", ["--segment-size", "multiple of 1M"]),
    ("init x --shards 257", ["--shards", "257", "1 to 256"])])
@pytest.mark.quick
def test_invalid_command_line_is_refused(command, texts):
    refused(2, *command.split(), expected_texts=texts)
    assert not os.path.exists(path("x"))


@pytest.mark.parametrize("command", ["help", "--help", "run --help", "init -h"])
@pytest.mark.quick
def test_help_explains_the_exit_codes(command):
    assert "EXIT STATUS" in run(NODE, *command.split()).text


@pytest.mark.quick
def test_version_is_printed():
    assert "kho-node 0." in run(NODE, "--version").text, "--version names the version"


@pytest.mark.quick
def test_invalid_configuration_file_is_refused():
    with open(path("bad.conf"), "w") as file:
        file.write("memory = 200M\n\nmemroy = 1G\n")
    with open(path("value.conf"), "w") as file:
        file.write("[node]\nconnections = many\n")
    with open(path("comment.conf"), "w") as file:
        file.write("[node]\n\nlisten = 127.0.0.1:7999   #2\n")
    refused(2, "run", "x", "--config", path("comment.conf"),
            expected_texts=["comment.conf, line 3", "listen", "may begin a comment"])
    refused(2, "run", "x", "--config", path("none.conf"), expected_texts=["none.conf", "No such file"])
    refused(2, "run", "x", "--config", path("bad.conf"), expected_texts=["bad.conf, line 3", "memroy"])
    refused(2, "run", "x", "--config", path("value.conf"),
            expected_texts=["line 2", "connections", "many"])


@pytest.mark.quick
def test_configuration_file_applies_unless_the_command_line_overrides_it():
    with open(path("good.conf"), "w") as file:
        file.write("# a comment\n[node]\nlisten = 0.0.0.0:0\ndata = %s ; here\n  memory = 200M\n"
                   % path("configured"))
    refused(2, "run", "--config", path("good.conf"), expected_texts=["0.0.0.0:0", "--insecure"])
    # The harness passes --listen 127.0.0.1:0 on the command line, which overrides the file.
    configured = Node("configured", "--config", path("good.conf")).start()
    assert "memory 200 MiB" in configured.log(), "the memory setting of the file is used"
    refused(1, "run", path("configured"), "--listen", "127.0.0.1:0",
            expected_texts=["configured", "served by another process",
                            "pid %d" % configured.process.pid])
    configured.signal(15)
    assert configured.wait() == 0, "the node exits with code 0 on SIGTERM"


@pytest.mark.parametrize("open_log", [os.pipe, pty.openpty], ids=["pipe", "terminal"])
@pytest.mark.quick
def test_log_that_is_never_read_does_not_block_the_node(open_log):
    data = Node("one").data
    reader, log = open_log()
    add_cleanup(lambda: os.close(reader))
    add_cleanup(lambda: os.close(log))
    os.set_blocking(log, False)
    for chunk in (b"x" * 100, b"x"):
        while True:
            try:
                os.write(log, chunk)
            except BlockingIOError:
                break
    os.set_blocking(log, True)
    port, = free_ports(1)
    process = start_subprocess([NODE, "run", data, "--memory", "128M", "--listen", "127.0.0.1:%d" % port],
                               stderr=log)
    wait_for("the node to serve", lambda: accepts_connections(port))
    process.terminate()
    assert process.wait(60) == 0, "the node shuts down cleanly"


@pytest.mark.quick
def test_missing_directory_is_refused():
    refused(4, "run", path("nowhere"), expected_texts=["nowhere", "mount its disk", "kho-node init"])
    refused(1, "init", path("nowhere", "deep"), expected_texts=["create the parent directory first"])


@pytest.mark.quick
def test_directory_with_other_files_is_refused():
    os.mkdir(path("full"))
    open(path("full", "precious"), "w").close()
    refused(1, "init", path("full"), expected_texts=["full", "not empty", "precious"])
    refused(4, "run", path("full"), expected_texts=["full/node", "not a data directory"])


@pytest.mark.quick
def test_interrupted_init_can_be_repeated_but_a_complete_one_cannot():
    os.makedirs(path("empty", "shard-000"))  # as an interrupted init leaves it
    open(path("empty", "node.new"), "w").close()
    created = run(NODE, "init", path("empty"), "--json").json()
    assert len(created["incarnation"]) == 32 and created["shards"] == 1, \
        "init --json describes the new data directory"
    assert os.stat(path("empty")).st_mode & 0o777 == 0o700, "only the owner can access the directory"
    refused(1, "init", path("empty"), expected_texts=["is already a data directory"])


@pytest.mark.quick
def test_init_reports_errors_as_json():
    run(NODE, "init", path("empty"))
    os.makedirs(path('other "files"/subdirectory'))
    for exit_code, error_code, args in ((1, "EEXIST", [path("empty")]),
                                        (1, "ENOTEMPTY", [path('other "files"')]),
                                        (1, "ENOENT", [path("no-parent/data")]),
                                        (2, "EUSAGE", ["x", "--shards", "0"])):
        failure = run(NODE, "init", *args, "--json", expect=exit_code).json()
        assert failure["code"] == error_code and args[-1] in failure["message"], \
            "init --json reports the error %s as JSON: %s" % (error_code, failure)


@pytest.mark.skipif(os.geteuid() != 0, reason="changing the owner of a file requires root")
def test_root_does_not_serve_the_directory_of_another_user():
    run(NODE, "init", path("empty"))
    os.chown(path("empty", "node"), 12345, 12345)
    refused(4, "run", path("empty"), "--listen", "127.0.0.1:0",
            expected_texts=["another user", "#12345"])
    assert os.listdir(path("empty")).count("lock") == 0, "root has created no file in the directory"


@pytest.mark.quick
def test_corrupt_node_file_is_refused():
    run(NODE, "init", path("empty"))
    with open(path("empty", "node"), "r+b") as file:
        content = file.read()
        file.seek(content.index(b"incarnation ") + 12)
        file.write(b"0" if content[content.index(b"incarnation ") + 12:][:1] != b"0" else b"1")
    refused(4, "run", path("empty"), "--listen", "127.0.0.1:0",
            expected_texts=["empty/node", "checksum", "node readmit"])


@pytest.mark.quick
def test_run_with_init_creates_a_missing_directory_once():
    fresh = Node("fresh", "--init", "--shards", "2", init=False)
    for _ in range(2):
        fresh.start().end()
    assert fresh.log().count("created the data directory") == 1 and "with 2 shards" in fresh.log(), \
        "only the first start creates the directory"


@pytest.mark.quick
def test_run_with_init_never_touches_an_existing_directory():
    os.mkdir(path("mount-point"))
    refused(4, "run", path("mount-point"), "--init", "--listen", "127.0.0.1:0",
            expected_texts=["kho-node init"])
    assert os.listdir(path("mount-point")) == [], "the empty directory stays empty"
