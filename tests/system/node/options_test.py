"""kho-node rejects every invalid option and every unusable data directory with an error that names
it, and with the documented exit code."""

import os
import pty
import socket
import subprocess

from harness import NODE, Node, check, done, path, run, say, wait_for


def accepts_connections(port):
    try:
        with socket.create_connection(("127.0.0.1", port), timeout=1):
            return True
    except OSError:
        return False


def refused(code, *args, expected_texts):
    result = run(NODE, *args, expect=code, within=10)
    for text in expected_texts:
        check(text in result.text, "the output should contain '%s': %s" % (text, result))


say("invalid commands and options")
refused(2, expected_texts=["no command"])
refused(2, "frobnicate", expected_texts=["frobnicate", "init, run"])
refused(2, "run", expected_texts=["no data directory given"])
refused(2, "run", "x", "--memory", "1", expected_texts=["--memory", '"1"', "64.0 MiB"])
refused(2, "run", "x", "--memory", "12Q", expected_texts=["--memory", "12Q"])
refused(2, "run", "x", "--memory", "64M", expected_texts=["--memory 64.0 MiB", "1 shard", "72 MiB"])
refused(2, "run", "x", "--connections", "0", expected_texts=["--connections", "1 to 16384"])
refused(2, "run", "x", "--commits", "17", expected_texts=["--commits", "1 to 16"])
refused(2, "run", "x", "--empty-commit-ms", "-1", expected_texts=["--empty-commit-ms", "60000"])
refused(2, "run", "x", "--log-level", "loud", expected_texts=["--log-level", "loud", "warning"])
refused(2, "run", "x", "--log-format", "xml", expected_texts=["--log-format", "text or json"])
refused(2, "run", "x", "--listen", "7700", expected_texts=["--listen", "7700", "HOST:PORT"])
refused(2, "run", "x", "--listen", "::1:7700", expected_texts=["--listen", "[IPV6]:PORT"])
refused(2, "run", "x", "--listen", "127.0.0.1:65536", expected_texts=["--listen", "65535"])
refused(2, "run", "x", "--listen", "0.0.0.0:0", expected_texts=["0.0.0.0:0", "TLS", "--insecure"])
refused(2, "run", "x", "--listen", expected_texts=["--listen needs a value"])
refused(2, "run", "x", "--nonsense", expected_texts=["--nonsense"])
refused(2, "run", "x", "y", expected_texts=['"y"', '"x"'])
refused(2, "init", expected_texts=["no data directory given"])
refused(2, "init", "x", "--segment-size", "31M",
        expected_texts=["--segment-size", "32.0 MiB", "256 MiB"])
refused(2, "init", "x", "--segment-size", "33554433",
        expected_texts=["--segment-size", "multiple of 1M"])
refused(2, "init", "x", "--shards", "257", expected_texts=["--shards", "257", "1 to 256"])
check(not os.path.exists(path("x")), "a refused init creates no directory")

say("help and version")
for args in (["help"], ["--help"], ["run", "--help"], ["init", "-h"]):
    check("EXIT STATUS" in run(NODE, *args).text, "%s explains the exit codes" % args)
check("kho-node 0." in run(NODE, "--version").text, "--version names the version")

say("configuration files")
with open(path("good.conf"), "w") as file:
    file.write("# a comment\n[node]\nlisten = 0.0.0.0:0\ndata = %s ; here\n  memory = 200M\n"
               % path("configured"))
with open(path("bad.conf"), "w") as file:
    file.write("memory = 200M\n\nmemroy = 1G\n")
with open(path("value.conf"), "w") as file:
    file.write("[node]\nconnections = many\n")
with open(path("comment.conf"), "w") as file:
    file.write("[node]\n\nlisten = 127.0.0.1:7999   # my address\n")
refused(2, "run", "x", "--config", path("comment.conf"),
        expected_texts=["comment.conf, line 3", "listen", "# my address", "HOST:PORT"])
refused(2, "run", "x", "--config", path("none.conf"), expected_texts=["none.conf", "No such file"])
refused(2, "run", "x", "--config", path("bad.conf"), expected_texts=["bad.conf, line 3", "memroy"])
refused(2, "run", "x", "--config", path("value.conf"),
        expected_texts=["line 2", "connections", "many"])
refused(2, "run", "--config", path("good.conf"), expected_texts=["0.0.0.0:0", "--insecure"])
# The harness passes --listen 127.0.0.1:0 on the command line, which overrides the file.
configured = Node("configured", "--config", path("good.conf")).start()
check("memory 200 MiB" in configured.log(), "the memory setting of the file is used")
refused(1, "run", path("configured"), "--listen", "127.0.0.1:0",
        expected_texts=["configured", "served by another process",
                        "pid %d" % configured.process.pid])
configured.signal(15)
check(configured.wait() == 0, "the node exits with code 0 on SIGTERM")

say("a log that is never read does not block the node")
for reader, log in (os.pipe(), pty.openpty()):
    os.set_blocking(log, False)
    for chunk in (b"x" * 100, b"x"):
        while True:
            try:
                os.write(log, chunk)
            except BlockingIOError:
                break
    os.set_blocking(log, True)
    with socket.socket() as free:
        free.bind(("127.0.0.1", 0))
        port = free.getsockname()[1]
    process = subprocess.Popen([NODE, "run", path("configured"), "--memory", "128M",
                                "--listen", "127.0.0.1:%d" % port], stderr=log)
    wait_for("the node to serve", lambda: accepts_connections(port))
    process.terminate()
    check(process.wait(10) == 0, "the node shuts down cleanly")
    os.close(log)
    os.close(reader)

say("data directories")
refused(4, "run", path("nowhere"), expected_texts=["nowhere", "mount its disk", "kho-node init"])
refused(1, "init", path("nowhere", "deep"), expected_texts=["create the parent directory first"])
os.mkdir(path("full"))
open(path("full", "precious"), "w").close()
refused(1, "init", path("full"), expected_texts=["full", "not empty", "precious"])
refused(4, "run", path("full"), expected_texts=["full/node", "not a data directory"])
os.makedirs(path("empty", "shard-000"))  # as an interrupted init leaves it
open(path("empty", "node.new"), "w").close()
created = run(NODE, "init", path("empty"), "--json").json()
check(len(created["incarnation"]) == 32 and created["shards"] == 1,
      "init --json describes the new data directory")
os.makedirs(path('other "files"/subdirectory'))
for exit_code, error_code, args in ((1, "EEXIST", [path("empty")]),
                                    (1, "ENOTEMPTY", [path('other "files"')]),
                                    (1, "ENOENT", [path("no-parent/data")]),
                                    (2, "EUSAGE", ["x", "--shards", "0"])):
    failure = run(NODE, "init", *args, "--json", expect=exit_code).json()
    check(failure["code"] == error_code and args[-1] in failure["message"],
          "init --json reports the error %s as JSON: %s" % (error_code, failure))
check(os.stat(path("empty")).st_mode & 0o777 == 0o700, "only the owner can access the directory")
refused(1, "init", path("empty"), expected_texts=["is already a data directory"])
if os.geteuid() == 0:
    os.chown(path("empty", "node"), 12345, 12345)
    refused(4, "run", path("empty"), "--listen", "127.0.0.1:0",
            expected_texts=["another user", "#12345"])
    check(os.listdir(path("empty")).count("lock") == 0, "root has created no file in the directory")
    os.chown(path("empty", "node"), 0, 0)
with open(path("empty", "node"), "r+b") as file:
    content = file.read()
    file.seek(content.index(b"incarnation ") + 12)
    file.write(b"0" if content[content.index(b"incarnation ") + 12:][:1] != b"0" else b"1")
refused(4, "run", path("empty"), "--listen", "127.0.0.1:0",
        expected_texts=["empty/node", "checksum", "node readmit"])

say("run --init creates a missing directory, and never touches an existing one")
fresh = Node("fresh", "--init", "--shards", "2", init=False)
for _ in range(2):
    fresh.start().end()
check(fresh.log().count("created the data directory") == 1 and "with 2 shards" in fresh.log(),
      "only the first start creates the directory")
os.mkdir(path("mount-point"))
refused(4, "run", path("mount-point"), "--init", "--listen", "127.0.0.1:0",
        expected_texts=["kho-node init"])
check(os.listdir(path("mount-point")) == [], "the empty directory stays empty")
done()
