"""Addresses are accepted in their common forms, errors name their cause, and all nodes of a cluster
can change their addresses."""

import re
import socket
import subprocess
import threading

from harness import KHO, OWN_NETWORK, STATUS, check, done, path, run, say
from members import Member, free_ports


def lines(result):
    return result.err.decode().splitlines()


def expect_line(result, line):
    check("kho: " + line in lines(result), "the line '%s' is missing: %s" % (line, result))


def other_program():
    """Starts a server that sends an SSH banner on every connection. Returns its address."""
    server = socket.create_server(("127.0.0.1", 0))
    connections = []

    def serve():
        while True:
            connections.append(server.accept()[0])
            connections[-1].sendall(b"SSH-2.0-test\r\n")

    threading.Thread(target=serve, daemon=True).start()
    return "127.0.0.1:%d" % server.getsockname()[1]


def has_ipv6():
    try:
        socket.create_server(("::1", 0), family=socket.AF_INET6).close()
        return True
    except OSError:
        return False


def loopback_name():
    """Returns this machine's name if it resolves only to IPv4 loopback addresses, or None."""
    host = socket.gethostname()
    try:
        found = socket.getaddrinfo(host, None)
    except OSError:
        return None
    loopback = all(entry[4][0].startswith("127.") for entry in found)
    return host if loopback and "localhost" not in host else None


def kho(*args, **options):
    return run(KHO, "--cluster", " , ".join(node.address for node in nodes), *args, **options)


def listed():
    table = kho(*STATUS, "--details").out.decode()
    return dict(re.findall(r"^([abc]) +(\S+:\d+) ", table, re.MULTILINE))


ports = free_ports(8)
nodes = [Member(name, "%s:%d" % ("[::1]" if name == "c" and has_ipv6() else "127.0.0.1", port),
                options=("--insecure",)).start() for name, port in zip("abc", ports)]
a, b, c = nodes
nowhere, not_a_node = "127.0.0.1:%d" % ports[7], other_program()
REFUSED = "connection refused; nothing listens at this address"
NOT_KHO = "the program at this address is not a kho node; check the port"

say("a map whose addresses cannot work from other machines is rejected")
result = run(KHO, "cluster", "init", a.address, "10.9.9.9", expect=2)
check("%s is a loopback address, but 10.9.9.9:7700 is not" % a.address in result.text, str(result))
result = run(KHO, "cluster", "init", "0.0.0.0:%d" % ports[0], expect=2)
check("is a wildcard address" in result.text, str(result))
result = run(KHO, "cluster", "init", not_a_node, expect=6)
check("node a (%s) sent an invalid HELLO: %s" % (not_a_node, NOT_KHO) in result.text, str(result))

say("lists may contain spaces, and IPv6 addresses are printed in brackets")
result = run(KHO, "cluster", "init", a.address + ",", b.address + ", " + c.address, "--names",
             "a, b, c", "--map", path("map"), "--partitions", "16", "--json")
check(result.json()["addresses"] == ",".join(node.address for node in nodes), str(result))
kho("collection", "create", "t")
kho("put", "t", "k", "v")
check(listed() == {node.name: node.address for node in nodes}, "status prints the addresses")

say("errors name the peer and the cause")
result = run(KHO, "--cluster", nowhere + " " + not_a_node, "--deadline", "1500ms", "status",
             expect=None)
check(lines(result)[1:] == ["kho: seed %s: %s" % (nowhere, REFUSED),
                            "kho: seed %s: %s" % (not_a_node, NOT_KHO)], str(result))
expect_line(kho("node", "add", "d", nowhere, expect=3),
            "node d (%s): %s; first initialise an empty node there with 'kho-node init', and "
            "start it" % (nowhere, REFUSED))

result = run(KHO, "--cluster", "a,,b", "status", expect=2)
expect_line(result,
            "--cluster: invalid address '': it is empty; write HOST:PORT (the list is 'a,,b')")


def swap_and_restart():
    a.stop()
    b.stop()
    a.address, b.address = b.address, a.address
    a.start()
    b.start()


def expect_moved(moved):
    table = kho(*STATUS, "--details", expect=3).out.decode()
    found = dict(re.findall(r"^Node ([abc]) has moved to (\S+)\.$", table, re.MULTILINE))
    check("kho node set-address --all" in table, table)
    check(found == {node.name: node.address for node in moved} and "readmit" not in table, table)
    check(re.findall(r"^([abc]) .* moved$", table, re.MULTILINE) == [node.name for node in moved],
          table)


say("two nodes swap their addresses")
swap_and_restart()
expect_moved((a, b))
swap_and_restart()

say("every node restarts at another address")
old = {node.name: node.address for node in nodes}
for node, port in zip(nodes, ports[3:]):
    node.stop()
    node.address = "127.0.0.1:%d" % port
    node.start()
expect_moved(nodes)
result = kho(*STATUS, "--json", expect=3)
check([node["cause"]["code"] for node in result.json()["nodes"]] == ["ECONNREFUSED"] * 3,
      str(result))
result = kho("verify", expect=3)
for node in nodes:
    expect_line(result,
                "node %s has moved from %s to %s; record that with 'kho node set-address %s %s'" % (
                    node.name, old[node.name], node.address, node.name, node.address))
result = kho("--deadline", "3s", "collection", "create", "u", expect=3)
check("--force" not in result.text and "node a has moved" in result.text, str(result))
result = kho("cluster", "set-authority", "b", "--force", expect=6)
check("the map authority, node a, is not lost: it is running at " + a.address in result.text,
      str(result))
kho("node", "set-address", "b", b.address)
moved = kho("node", "set-address", "--all", "--json").json()["moved"]
check(moved == {"a": a.address, "c": c.address}, "the other two were recorded: %s" % moved)
check(listed() == {node.name: node.address for node in nodes}, "the map has the new addresses")
check(kho("get", "t", "k").out.strip() == b"v", "the record is still there")

if OWN_NETWORK and subprocess.run("ip address add 10.9.9.1/32 dev lo", shell=True).returncode == 0:
    say("a loopback cluster takes no other address, but its nodes can move to one")
    d = Member("d", "10.9.9.1", options=("--insecure",)).start()
    check("would mix loopback" in kho("node", "add", "d", "10.9.9.1", expect=2).text, "add")
    for node, port, warnings in zip(nodes, ports, (2, 1, 0)):
        node.stop()
        node.address = "10.9.9.1:%d" % port
        node.start()
        result = kho("node", "set-address", node.name, node.address)
        check(result.text.count("is a loopback address") == warnings, str(result))
    check("warning" not in kho("node", "add", "d", "10.9.9.1", "--plan").text, "no warning")
    host = loopback_name()
    if host is not None:
        say("a name that resolves only to loopback enters such a map with a warning")
        e = Member("e", "%s:%d" % (host, ports[6]), options=("--insecure",)).start()
        warning = "warning: %s resolves only to loopback" % host
        check(warning in kho("node", "add", "e", e.address, "--plan").text, "add warns")
        result = run(KHO, "cluster", "init", d.address, e.address, "--map", path("other-map"),
                     "--partitions", "16")
        check(result.text.count(warning) == 1, "init warns: %s" % result)
done()
