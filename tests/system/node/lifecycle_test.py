"""A node reports when it is ready, locks its data directory against a second process, shuts down
cleanly on SIGTERM and SIGINT, and restarts normally after SIGKILL."""

import os
import signal
import socket

from harness import NODE, Node, check, connect, done, hello, path, receive, run, say

say("readiness is reported to the service manager")
manager = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
manager.bind(path("notify"))
manager.settimeout(20)
node = Node("one", environment={"NOTIFY_SOCKET": path("notify")}).start()
check(b"READY=1" in manager.recv(200), "READY=1 comes first")

say("a second process uses the same data directory")
second = run(NODE, "run", node.data, "--listen", "127.0.0.1:0", expect=1, within=10)
check("pid %d" % node.process.pid in second.text,
      "the error names the process that holds the lock: %s" % second)
other = run(NODE, "run", node.data, "--listen", "127.0.0.1:%d" % node.port, expect=1, within=10)
check("already in use" in other.text, "the error says that the port is in use: %s" % other)

say("SIGTERM with a client connected")
client = connect(node.port)
client.sendall(hello())
check(receive(client, 128)[8:12] == bytes(4), "the node's HELLO has status 0")
node.signal(signal.SIGTERM)
check(node.wait() == 0, "the node exits with code 0 on SIGTERM")
check(receive(client, 1) == b"", "the client's connection was closed")
check(b"STOPPING=1" in manager.recv(200), "STOPPING=1 was sent")
check(node.log().rstrip().endswith("stopped"), "the last log line reports the shutdown")
client.close()

say("restart after SIGTERM, after SIGKILL, and SIGINT")
for number, code in ((signal.SIGKILL, -9), (signal.SIGINT, 0), (signal.SIGTERM, 0)):
    node.start()
    node.signal(number)
    check(node.wait() == code, "after signal %d the exit code is %d" % (number, code))

say("a data directory is moved together with its lock file")
os.rename(node.data, path("moved"))
node.data = path("moved")
node.start()
node.signal(signal.SIGTERM)
check(node.wait() == 0, "the node runs from the new location")
done()
