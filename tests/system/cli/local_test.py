"""`kho local up` resumes from any state, `kho local` signals only its own processes, and `kho local
down` leaves nothing behind."""

import os
import shutil
import signal
import socket
import subprocess
import time

from harness import KHO, Cluster, Program, check, done, path, run, say, wait_for

cluster = Cluster("notes")
directory = cluster.dir

say("up does nothing if all nodes are running")
pids = {name: cluster.pid(name) for name in cluster.names}
result = cluster.kho("local", "up")
check(result.seconds < 10, "up returns quickly: %s" % result)
check(pids == {name: cluster.pid(name) for name in cluster.names}, "no node is restarted")
fresh = run(KHO, "--dir", path("second"), "local", "up", "--nodes", "1", "--memory", "128M")
ports = [node["port"] for node in run(
    KHO, "--dir", path("second"), "local", "status", "--json").json()["nodes"]]
check(len(ports) == 1 and ports[0] not in [cluster.port(name) for name in cluster.names],
      "a second cluster of one node uses another port: %s" % fresh)
run(KHO, "--dir", path("second"), "collection", "create", "c")
run(KHO, "--dir", path("second"), "put", "c", "k", "v")
check(run(KHO, "--dir", path("second"), "get", "c", "k").out == b"v", "one node serves")
result = run(KHO, "--dir", path("second"), "local", "up", "--nodes", "3", expect=2)
check("created with 1 node" in result.text, "up does not add nodes: %s" % result)
run(KHO, "--dir", path("second"), "local", "down", "--destroy")
check(not os.path.exists(path("second")), "--destroy removes the directory")
run(KHO, "--dir", path("second"), "local", "down")
run(KHO, "--dir", path("second"), "local", "status", expect=7)

say("up resumes after an interruption during the creation of a data directory")
INTERRUPTED = ["--dir", path("cut")]
run(KHO, *INTERRUPTED, "local", "up", "--nodes", "1", "--memory", "128M")
run(KHO, *INTERRUPTED, "local", "down")
shutil.rmtree(path("cut", "a", "data"))
os.makedirs(path("cut", "a", "data", "shard-000"))
os.remove(path("cut", "map"))
run(KHO, *INTERRUPTED, "local", "up")
run(KHO, *INTERRUPTED, "collection", "create", "c")
run(KHO, *INTERRUPTED, "local", "down", "--destroy")

say("the nodes are detached from the terminal and from the caller's files")
for pid in pids.values():
    check(os.getsid(pid) == pid, "the node has its own session")
    check(os.readlink("/proc/%d/fd/0" % pid) == "/dev/null", "standard input is /dev/null")
    check(os.readlink("/proc/%d/fd/1" % pid).endswith("/log"), "standard output goes to the log")

say("stop, kill and start a single node")
cluster.kho("put", "notes", "k", "v")
cluster.stop("b")
check(not cluster.local_status()["b"]["running"], "b is stopped")
cluster.kho("local", "status", expect=3)
check("is not running" in cluster.kho("local", "stop", "b").text,
      "stopping a stopped node is reported")
cluster.start("b")
cluster.start("b")
cluster.kill("a")
cluster.kho("local", "up")
check(all(node["running"] for node in cluster.local_status().values()),
      "up starts the missing node")
cluster.kho("local", "stop", "z", expect=7)
cluster.kho("local", "kill", expect=2)

say("a node that missed a map change gets the map when it starts")
cluster.stop("c")
cluster.kho("collection", "create", "later")
cluster.start("c")
epochs = {node["epoch"] for node in cluster.status().values()}
check(len(epochs) == 1, "all nodes have the same epoch: %s" % epochs)

say("a process that reuses a node's pid is not signalled")
cluster.kill("c")
unrelated = subprocess.Popen(["sleep", "100"])
with open(os.path.join(directory, "c", "pid"), "w", encoding="ascii") as file:
    file.write("%d\n" % unrelated.pid)
check(not cluster.local_status()["c"]["running"], "an unrelated process is not mistaken for node c")
cluster.kho("local", "kill", "c")
time.sleep(0.1)
check(unrelated.poll() is None, "the unrelated process is still running")
cluster.start("c")
check(unrelated.poll() is None and cluster.pid("c") != unrelated.pid, "node c has a new pid")
unrelated.kill()
unrelated.wait()

say("if a node cannot start, the reason from its log is shown")
cluster.stop("c")
port = cluster.local_status()["c"]["port"]
port_holder = socket.socket()
port_holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
port_holder.bind(("127.0.0.1", port))
port_holder.listen()
result = cluster.kho("local", "start", "c", expect=6)
check("did not start" in result.text and str(port) in result.text, "the port is taken: %s" % result)
port_holder.close()
cluster.start("c")

say("a directory that contains other files is not used")
os.mkdir(path("documents"))
with open(path("documents", "letter"), "wb") as file:
    file.write(b"dear")
run(KHO, "--dir", path("documents"), "local", "up", expect=6)
check(os.listdir(path("documents")) == ["letter"], "nothing is added")
with open(os.path.join(directory, "letter"), "wb") as file:
    file.write(b"dear")

say("the data survives down and up")
cluster.kho("local", "down")
check(not any(node["running"] for node in cluster.local_status().values()), "all are stopped")
cluster.kho("get", "notes", "k", "--deadline", "1s", expect=3)
result = cluster.kho("local", "up")
check(result.seconds < 15, "up again: %s" % result)
check(cluster.kho("get", "notes", "k").out == b"v", "the record is there")
cluster.kho("repair")
cluster.kho("verify")

say("concurrent commands wait for each other")
cluster.kho("local", "down")
both = [subprocess.Popen([KHO, "--dir", directory, "local", "up"], stdout=subprocess.DEVNULL)
        for _ in range(2)]
check([process.wait(60) for process in both] == [0, 0], "both succeed")


def command_lines():
    for pid in filter(str.isdigit, os.listdir("/proc")):
        try:
            with open("/proc/%s/cmdline" % pid, "rb") as file:
                yield file.read()
        except OSError:
            pass


def nodes_running():
    return sum(1 for line in command_lines()
               if b"kho-node\0run\0" in line and directory.encode() in line)


check(nodes_running() == 3, "three nodes, not %d" % nodes_running())

say("an interrupted start still records the process, so that it can be stopped")
cluster.stop("c")
pid_file = os.path.join(directory, "c", "pid")
os.mkfifo(pid_file)  # The command waits each time that it opens the file.
starting = Program(KHO, "--dir", directory, "local", "start", "c")
os.close(os.open(pid_file, os.O_WRONLY))
wait_for("node c runs", lambda: nodes_running() == 3)
starting.process.terminate()
reader = os.open(pid_file, os.O_RDONLY | os.O_NONBLOCK)
starting.wait(expect=-signal.SIGTERM)
os.remove(pid_file)
with open(pid_file, "wb") as file:
    file.write(os.read(reader, 16))
check(cluster.local_status()["c"]["running"], "the pid was written before the signal took effect")
cluster.stop("c")
cluster.start("c")

say("down --destroy removes its own files and hung nodes, but keeps other files")
os.kill(cluster.pid("a"), signal.SIGSTOP)
result = cluster.kho("local", "down", "--destroy")
wait_for("no node runs", lambda: nodes_running() == 0)
check(os.listdir(directory) == ["letter"] and "was not removed" in result.text,
      "only the unrelated file remains: %s" % result)
done()
