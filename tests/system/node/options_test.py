"""Every wrong option and every folder that can't be used is refused with a sentence that names it,
and with the documented exit code."""

import os
import pty
import socket
import subprocess

from harness import NODE, Node, check, done, path, run, say, wait_for


def answers(port):
    try:
        with socket.create_connection(("127.0.0.1", port), timeout=1):
            return True
    except OSError:
        return False


def refused(code, *words, naming):
    ended = run(NODE, *words, expect=code, within=10)
    for text in naming:
        check(text in ended.text, "'%s' should stand in: %s" % (text, ended))


say("wrong commands and options")
refused(2, naming=["no command"])
refused(2, "frobnicate", naming=["frobnicate", "init, run"])
refused(2, "run", naming=["data folder"])
refused(2, "run", "x", "--memory", "1", naming=["--memory", '"1"', "64.0 MiB"])
refused(2, "run", "x", "--memory", "12Q", naming=["--memory", "12Q"])
refused(2, "run", "x", "--memory", "64M", naming=["--memory 64.0 MiB", "1 shard", "72 MiB"])
refused(2, "run", "x", "--connections", "0", naming=["--connections", "1 to 16384"])
refused(2, "run", "x", "--commits", "17", naming=["--commits", "1 to 16"])
refused(2, "run", "x", "--idle-mark-ms", "-1", naming=["--idle-mark-ms", "60000"])
refused(2, "run", "x", "--log-level", "loud", naming=["--log-level", "loud", "warning"])
refused(2, "run", "x", "--listen", "7700", naming=["--listen", "7700", "HOST:PORT"])
refused(2, "run", "x", "--listen", "::1:7700", naming=["--listen", "[IPV6]:PORT"])
refused(2, "run", "x", "--listen", "127.0.0.1:65536", naming=["--listen", "65535"])
refused(2, "run", "x", "--listen", "0.0.0.0:0", naming=["0.0.0.0:0", "TLS", "--insecure"])
refused(2, "run", "x", "--listen", naming=["--listen needs a value"])
refused(2, "run", "x", "--nonsense", naming=["--nonsense"])
refused(2, "run", "x", "y", naming=['"y"', '"x"'])
refused(2, "init", naming=["data folder"])
refused(2, "init", "x", "--segment-size", "31M", naming=["--segment-size", "32.0 MiB", "256 MiB"])
refused(2, "init", "x", "--segment-size", "33554433", naming=["--segment-size", "multiple of 1M"])
refused(2, "init", "x", "--shards", "257", naming=["--shards", "257", "1 to 256"])
check(not os.path.exists(path("x")), "a refused init made its folder")

say("help and version")
for words in (["help"], ["--help"], ["run", "--help"], ["init", "-h"]):
    check("EXIT STATUS" in run(NODE, *words).text, "%s explains the exit codes" % words)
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
        naming=["comment.conf, line 3", "listen", "# my address", "HOST:PORT"])
refused(2, "run", "x", "--config", path("none.conf"), naming=["none.conf", "No such file"])
refused(2, "run", "x", "--config", path("bad.conf"), naming=["bad.conf, line 3", "memroy"])
refused(2, "run", "x", "--config", path("value.conf"), naming=["line 2", "connections", "many"])
refused(2, "run", "--config", path("good.conf"), naming=["0.0.0.0:0", "--insecure"])
# The harness gives --listen 127.0.0.1:0 as a flag, which wins over the file.
configured = Node("configured", "--config", path("good.conf")).start()
check("memory 200 MiB" in configured.log(), "the file's memory is in force")
refused(1, "run", path("configured"), "--listen", "127.0.0.1:0",
        naming=["configured", "served by another process", "pid %d" % configured.process.pid])
configured.signal(15)
check(configured.wait() == 0, "SIGTERM ends it with 0")

say("a log that nobody reads holds up nothing")
for reader, log in (os.pipe(), pty.openpty()):
    os.set_blocking(log, False)
    for piece in (b"x" * 100, b"x"):
        while True:
            try:
                os.write(log, piece)
            except BlockingIOError:
                break
    os.set_blocking(log, True)
    with socket.socket() as free:
        free.bind(("127.0.0.1", 0))
        port = free.getsockname()[1]
    unheard = subprocess.Popen([NODE, "run", path("configured"), "--memory", "128M",
                                "--listen", "127.0.0.1:%d" % port], stderr=log)
    wait_for("the node to serve", lambda: answers(port))
    unheard.terminate()
    check(unheard.wait(10) == 0, "it ends in order")
    os.close(log)
    os.close(reader)

say("folders")
refused(1, "run", path("nowhere"), naming=["nowhere", "kho-node init"])
refused(1, "init", path("nowhere", "deep"), naming=["make the folder above it first"])
os.mkdir(path("full"))
open(path("full", "precious"), "w").close()
refused(1, "init", path("full"), naming=["full", "not empty", "precious"])
refused(1, "run", path("full"), naming=["full/node", "no data folder"])
os.makedirs(path("empty", "shard-000"))  # an init was cut off there
open(path("empty", "node.new"), "w").close()
made = run(NODE, "init", path("empty"), "--json").json()
check(len(made["incarnation"]) == 32 and made["shards"] == 1, "init --json says what was made")
check(os.stat(path("empty")).st_mode & 0o777 == 0o700, "the folder is its owner's alone")
refused(1, "init", path("empty"), naming=["is a data folder already"])
if os.geteuid() == 0:
    os.chown(path("empty", "node"), 12345, 12345)
    refused(1, "run", path("empty"), "--listen", "127.0.0.1:0", naming=["another user", "#12345"])
    check(os.listdir(path("empty")).count("lock") == 0, "nothing of root's is in it")
    os.chown(path("empty", "node"), 0, 0)
with open(path("empty", "node"), "r+b") as file:
    content = file.read()
    file.seek(content.index(b"incarnation ") + 12)
    file.write(b"0" if content[content.index(b"incarnation ") + 12:][:1] != b"0" else b"1")
refused(1, "run", path("empty"), "--listen", "127.0.0.1:0",
        naming=["empty/node", "checksum", "node readmit"])
done()
