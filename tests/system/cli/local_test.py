"""`kho local up` resumes from any state, `kho local` signals only its own processes, and `kho local
down` leaves nothing behind."""

import os
import shutil
import signal
import socket
import time

import pytest

from harness import KHO, Program, STATUS, add_cleanup, await_replicas, path, reserve_ports, run, say, use_endless_deadline, wait_for


@pytest.fixture
def kho():
    """Runs kho on the directory `manual`, in which the test creates a cluster itself."""
    command = (KHO, "--dir", path("manual"))
    reserve_ports(path("manual"))
    add_cleanup(lambda: run(*command, "local", "down", "--destroy", expect=None))
    return lambda *args, **options: run(*command, *args, **options)


def command_lines():
    for pid in filter(str.isdigit, os.listdir("/proc")):
        try:
            with open("/proc/%s/cmdline" % pid, "rb") as file:
                yield file.read()
        except OSError:
            pass


def nodes_running(cluster):
    return sum(1 for line in command_lines()
               if b"kho-node\0run\0" in line and cluster.dir.encode() in line)


@pytest.mark.quick
def test_gateway_is_started_stopped_and_keeps_its_access_key(cluster):
    printed = cluster.kho("local", "up", "--s3").text
    variables = cluster.kho("local", "status", "--json").json()["s3"]
    assert variables["AWS_ENDPOINT_URL"] == "http://127.0.0.1:%d" % cluster.port("s3")
    assert [line for line in printed.splitlines() if line.startswith("export ")] == [
        "export %s=%s" % pair for pair in variables.items()]
    assert "grant add s3 scans" in printed
    assert os.stat(os.path.join(cluster.dir, "s3", "access-keys")).st_mode & 0o777 == 0o600
    cluster.kill("s3")
    cluster.kho("local", "status", expect=3)
    cluster.start("s3")
    cluster.kho("local", "down")
    assert not any(process["running"] for process in cluster.local_status().values())
    assert cluster.kho("local", "up", "--json").json()["s3"] == variables
    assert cluster.local_status()["s3"]["running"]
    cluster.kho("local", "down", "--destroy")
    assert not os.path.exists(cluster.dir) and not any(cluster.dir.encode() in line for line in command_lines())


@pytest.mark.quick
def test_up_does_nothing_if_all_nodes_are_running(cluster):
    pids = {name: cluster.pid(name) for name in cluster.names}
    cluster.kho("local", "up")
    assert pids == {name: cluster.pid(name) for name in cluster.names}, "no node is restarted"


def test_up_returns_once_the_nodes_serve(cluster):
    cluster.kho("put", "records", "k", "v")
    cluster.kho("local", "down")
    use_endless_deadline()
    cluster.kho("local", "up")
    assert [cluster.log(name).count("serving on") for name in cluster.names] == [2, 2, 2]
    assert cluster.kho("get", "records", "k").out == b"v"


@pytest.mark.quick
def test_second_cluster_has_its_own_port_and_keeps_its_size(cluster, kho):
    fresh = kho("local", "up", "--nodes", "1", "--memory", "128M")
    ports = [node["port"] for node in kho("local", "status", "--json").json()["nodes"]]
    assert len(ports) == 1 and ports[0] not in [cluster.port(name) for name in cluster.names], \
        "a second cluster of one node uses another port: %s" % fresh
    kho("collection", "create", "c")
    kho("put", "c", "k", "v")
    assert kho("get", "c", "k").out == b"v", "one node serves"
    result = kho("local", "up", "--nodes", "3", expect=2)
    assert "created with 1 node" in result.text, "up does not add nodes: %s" % result

    # --cluster cannot choose a local cluster, so it is accepted only if it agrees or is overridden.
    own, other = "127.0.0.1:%d" % ports[0], "127.0.0.1:%d" % cluster.port("a")
    for command in ("down", "--destroy"), ("kill", "a"), ("status",):
        assert "with --dir" in kho("local", *command, "--cluster", other, expect=2).text
    kho("local", "status", "--cluster", own)
    kho("local", "status", "--cluster", other, "--dir", path("manual"))

    kho("local", "down", "--destroy")
    assert not os.path.exists(path("manual")), "--destroy removes the directory"
    assert "no local cluster" in kho("local", "down").text
    kho("local", "status", expect=7)


@pytest.mark.quick
def test_up_resumes_after_an_interruption_during_the_creation_of_a_data_directory(kho):
    # A size that the node refuses can be corrected.
    kho("local", "up", "--nodes", "1", "--memory", "1M", "--segment-size", "1M", expect=6)
    kho("local", "up", "--segment-size", "32M", expect=6)
    kho("local", "up", "--nodes", "1", "--memory", "128M")
    kho("local", "down")
    shutil.rmtree(path("manual", "a", "data"))
    os.makedirs(path("manual", "a", "data", "shard-000"))
    os.remove(path("manual", "map"))
    kho("local", "up")
    kho("collection", "create", "c")
    kho("local", "down", "--destroy")


@pytest.mark.quick
def test_nodes_are_detached_from_the_terminal_and_from_the_files_of_the_caller(kho):
    """The cluster is insecure, because only CAP_SYS_PTRACE allows a look at a secured node's files."""
    kho("local", "up", "--memory", "128M")
    pids = [node["pid"] for node in kho("local", "status", "--json").json()["nodes"]]
    assert len(pids) == 3
    for pid in pids:
        assert os.getsid(pid) == pid, "the node has its own session"
        assert os.readlink("/proc/%d/fd/0" % pid) == "/dev/null", "standard input is /dev/null"
        assert os.readlink("/proc/%d/fd/1" % pid).endswith("/log"), "standard output goes to the log"


@pytest.mark.quick
def test_data_survives_stop_kill_and_down(cluster):
    say("stop, kill and start a single node")
    cluster.kho("put", "records", "k", "v")
    cluster.stop("b")
    assert not cluster.local_status()["b"]["running"], "b is stopped"
    cluster.kho("local", "status", expect=3)
    assert "is not running" in cluster.kho("local", "stop", "b").text, "stopping a stopped node is reported"
    cluster.start("b")
    cluster.start("b")
    cluster.kill("a")
    cluster.kho("local", "up")
    assert all(node["running"] for node in cluster.local_status().values()), "up starts the missing node"
    cluster.kho("local", "stop", "z", expect=7)
    cluster.kho("local", "kill", expect=2)

    say("the data survives down and up")
    cluster.kho("local", "down")
    assert not any(node["running"] for node in cluster.local_status().values()), "all are stopped"
    cluster.kho("get", "records", "k", "--deadline", "1s", expect=3)
    cluster.kho("local", "up")
    assert cluster.kho("get", "records", "k").out == b"v", "the record is there"
    await_replicas(cluster)
    cluster.kho("verify")


@pytest.mark.quick
def test_node_that_missed_a_map_change_gets_the_map_when_it_starts(cluster):
    cluster.stop("c")
    cluster.kho("collection", "create", "later")
    cluster.start("c")
    epochs = {node["epoch"] for node in cluster.status().values()}
    assert len(epochs) == 1, "all nodes have the same epoch: %s" % epochs


@pytest.mark.quick
def test_process_that_reuses_the_pid_of_a_node_is_not_signalled(cluster):
    cluster.kill("c")
    unrelated = Program("sleep", "1000").process
    with open(os.path.join(cluster.dir, "c", "pid"), "w", encoding="ascii") as file:
        file.write("%d\n" % unrelated.pid)
    assert not cluster.local_status()["c"]["running"], "an unrelated process is not mistaken for node c"
    cluster.kho("local", "kill", "c")
    time.sleep(0.1)
    assert unrelated.poll() is None, "the unrelated process is still running"
    cluster.start("c")
    assert unrelated.poll() is None and cluster.pid("c") != unrelated.pid, "node c has a new pid"


@pytest.mark.quick
def test_reason_from_the_log_is_shown_if_a_node_cannot_start(cluster):
    cluster.stop("c")
    port = cluster.local_status()["c"]["port"]
    with socket.create_server(("127.0.0.1", port)):
        result = cluster.kho("local", "start", "c", expect=6)
    assert "did not start" in result.text and str(port) in result.text, "the port is taken: %s" % result
    cluster.start("c")


def test_node_does_not_keep_running_without_its_pid_file(cluster):
    cluster.stop("c")
    data = cluster.local_status()["c"]["data"]
    os.mkdir(os.path.join(os.path.dirname(data), "pid.part"))
    result = cluster.kho("local", "start", "c", "--json", expect=6)
    assert not any(data.encode() in line for line in command_lines()), "no process is left"
    assert result.json()["code"] == "EISDIR", "the cause is named: %s" % result


@pytest.mark.quick
def test_directory_that_contains_other_files_is_not_used():
    os.mkdir(path("documents"))
    with open(path("documents", "letter"), "wb") as file:
        file.write(b"dear")
    run(KHO, "--dir", path("documents"), "local", "up", expect=6)
    assert os.listdir(path("documents")) == ["letter"], "nothing is added"


@pytest.mark.quick
def test_concurrent_commands_wait_for_each_other(cluster):
    cluster.kho("local", "down")
    for program in [cluster.kho_background("local", "up") for _ in range(2)]:
        program.wait()
    assert nodes_running(cluster) == 3


def test_clusters_that_start_together_get_different_ports(own_network):
    """Parallel jobs each use the default directory, so they all prefer the same ports."""
    commands = [(KHO, "--dir", path(job, "kho-local"), "local") for job in ("one", "two", "three")]
    for command in commands:
        os.mkdir(os.path.dirname(command[2]))
        add_cleanup(lambda command=command: run(*command, "down", "--destroy", expect=None))

    starting = [Program(*command, "up", "--nodes", "2", "--memory", "128M", "--json") for command in commands]
    ports = sorted([node["port"] for node in program.wait().json()["nodes"]] for program in starting)
    assert len(set(sum(ports, []))) == 6
    assert ports[0] == [7701, 7702], "one cluster has the ports of the guides"
    assert ports[1][0] > 7710, "the others leave room for its gateway and monitor"


@pytest.mark.quick
def test_interrupted_start_still_records_the_process(cluster):
    cluster.stop("c")
    pid_file = os.path.join(cluster.dir, "c", "pid")
    os.mkfifo(pid_file)  # The command waits each time that it opens the file.
    starting = Program(KHO, "--dir", cluster.dir, "local", "start", "c")
    os.close(os.open(pid_file, os.O_WRONLY))
    wait_for("node c runs", lambda: nodes_running(cluster) == 3)
    starting.process.terminate()
    reader = os.open(pid_file, os.O_RDONLY | os.O_NONBLOCK)
    add_cleanup(lambda: os.close(reader))
    starting.wait(expect=-signal.SIGTERM)
    os.remove(pid_file)
    with open(pid_file, "wb") as file:
        file.write(os.read(reader, 16))
    assert cluster.local_status()["c"]["running"], "the pid was written before the signal took effect"
    cluster.stop("c")
    cluster.start("c")


@pytest.mark.quick
def test_destroy_removes_its_own_files_and_hung_nodes_but_keeps_other_files(cluster):
    with open(os.path.join(cluster.dir, "letter"), "wb") as file:
        file.write(b"dear")
    cluster.kho("local", "down")
    cluster.kho("local", "up")
    os.kill(cluster.pid("a"), signal.SIGSTOP)
    result = cluster.kho("local", "down", "--destroy")
    wait_for("no node runs", lambda: nodes_running(cluster) == 0)
    assert os.listdir(cluster.dir) == ["letter"] and "was not removed" in result.text, \
        "only the unrelated file remains: %s" % result


@pytest.mark.quick
def test_only_a_node_that_other_machines_can_reach_asks_for_tuning(clusters):
    """Both clusters have the limits of an ordinary user."""
    limits = ("sh", "-c", 'ulimit -n 1024; ulimit -l 8192 2>/dev/null; exec "$@"', "sh",
              *(("setpriv", "--bounding-set=-ipc_lock") if os.geteuid() == 0 else ()))
    trial = clusters.local()
    trial.kho("local", "down")
    run(*limits, KHO, "--dir", trial.dir, "local", "up")
    assert "the limit of open files is 1024" in trial.log("a")
    # A full or unsuitable file system matters for a trial too.
    assert [one for one in trial.kho(*STATUS, "--json").json()["warnings"]
            if one["code"] != "disk_filling" and trial.dir not in one["message"]] == []

    server = clusters.loopback("a", prefix=limits)
    node, = server
    node.kill()
    node.address = "0.0.0.0:%d" % node.port
    node.start()
    assert "the limit of open files is 1024" in server.kho(*STATUS, "--json", expect=None).text
