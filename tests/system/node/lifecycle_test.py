"""A node reports when it is ready, locks its data directory against a second process, shuts down
cleanly on SIGTERM and SIGINT, and restarts normally after SIGKILL."""

import os
import signal
import socket

import pytest

from harness import NODE, Node, add_cleanup, connect, hello, path, receive, run

pytestmark = pytest.mark.quick


def test_second_process_cannot_use_the_data_directory():
    node = Node("one").start()
    second = run(NODE, "run", node.data, "--listen", "127.0.0.1:0", expect=1)
    assert "pid %d" % node.process.pid in second.text, \
        "the error names the process that holds the lock: %s" % second
    other = run(NODE, "run", node.data, "--listen", "127.0.0.1:%d" % node.port, expect=1)
    assert "already in use" in other.text, "the error says that the port is in use: %s" % other


def test_node_reports_readiness_and_stops_cleanly_with_a_client_connected():
    manager = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
    add_cleanup(manager.close)
    manager.bind(path("notify"))
    manager.settimeout(20)
    node = Node("one", environment={"NOTIFY_SOCKET": path("notify")}).start()
    assert b"READY=1" in manager.recv(200), "READY=1 comes first"

    client = connect(node.port)
    client.sendall(hello())
    assert receive(client, 128)[8:12] == bytes(4), "the node's HELLO has status 0"
    node.signal(signal.SIGTERM)
    assert node.wait() == 0, "the node exits with code 0 on SIGTERM"
    assert receive(client, 1) == b"", "the client's connection was closed"
    assert b"STOPPING=1" in manager.recv(200), "STOPPING=1 was sent"
    assert node.log().rstrip().endswith("stopped"), "the last log line reports the shutdown"
    client.close()


def test_node_restarts_after_each_signal():
    node = Node("one")
    for number, code in (signal.SIGTERM, 0), (signal.SIGKILL, -9), (signal.SIGINT, 0), (signal.SIGTERM, 0):
        node.start()
        node.signal(number)
        assert node.wait() == code, "after signal %d the exit code is %d" % (number, code)


def test_data_directory_can_be_moved_with_its_lock_file():
    node = Node("one").start()
    node.signal(signal.SIGTERM)
    assert node.wait() == 0, "the node exits with code 0 on SIGTERM"
    os.rename(node.data, path("moved"))
    node.data = path("moved")
    node.start()
    node.signal(signal.SIGTERM)
    assert node.wait() == 0, "the node runs from the new location"
