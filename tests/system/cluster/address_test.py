"""Addresses are accepted in their common forms, errors name their cause, and all nodes of a cluster
can change their addresses."""

import re
import shutil
import socket
import threading

import pytest

from clusters import issue
from harness import KHO, STATUS, path, run
from members import free_ports

REFUSED = "connection refused; nothing listens at this address"
NOT_KHO = "the program at this address is not a kho node; check the port"


def lines(result):
    return result.err.decode().splitlines()


def expect_line(result, line):
    assert "kho: " + line in lines(result), "the line '%s' is missing: %s" % (line, result)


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


@pytest.fixture
def not_a_node():
    """The address of a server that sends an SSH banner on every connection."""
    server = socket.create_server(("127.0.0.1", 0))
    connections = []

    def serve():
        while True:
            try:
                connections.append(server.accept()[0])
                connections[-1].sendall(b"SSH-2.0-test\r\n")
            except ConnectionError:
                continue
            except OSError:  # The server was shut down.
                return

    thread = threading.Thread(target=serve, daemon=True)
    thread.start()
    yield "127.0.0.1:%d" % server.getsockname()[1]
    server.shutdown(socket.SHUT_RDWR)
    thread.join()
    for connection in server, *connections:
        connection.close()


@pytest.fixture
def nowhere():
    """An address that refuses connections. It stays bound, so no other program can take it."""
    with socket.socket() as reserved:
        reserved.bind(("127.0.0.1", 0))
        yield "127.0.0.1:%d" % reserved.getsockname()[1]


def kho(nodes, *args, **options):
    return run(KHO, "--cluster", " , ".join(node.address for node in nodes), *args, **options)


def as_service(nodes, *args):
    return kho(nodes, *args, "--certs", issue("service", "application"))


def listed(nodes):
    table = kho(nodes, *STATUS, "--details").out.decode()
    return dict(re.findall(r"^([abc]) +(\S+:\d+) ", table, re.MULTILINE))


def form_cluster(clusters, host_of_c="127.0.0.1"):
    """Returns the nodes of a new cluster with one record. The command's lists contain spaces."""
    nodes = [clusters.member(name, "%s:%d" % (host, free_ports(1)[0])).start()
             for name, host in zip("abc", ("127.0.0.1", "127.0.0.1", host_of_c))]
    a, b, c = nodes
    result = run(KHO, "cluster", "init", a.address + ",", b.address + ", " + c.address, "--names",
                 "a, b, c", "--out", path("map"), "--partitions", "16", "--json")
    assert result.json()["addresses"] == ",".join(node.address for node in nodes), str(result)
    kho(nodes, "collection", "create", "t")
    kho(nodes, "grant", "add", "application", "t", "write", "--purpose", "test", "--until", "1y")
    as_service(nodes, "put", "t", "k", "v")
    return nodes


@pytest.fixture
def nodes(clusters):
    return form_cluster(clusters, "[::1]" if has_ipv6() else "127.0.0.1")


@pytest.fixture
def external_address(own_network):
    """Gives this machine the address 10.9.9.1."""
    if not shutil.which("ip"):
        pytest.skip("'ip' is not installed")
    if run("ip", "address", "replace", "10.9.9.1/32", "dev", "lo", expect=None).code != 0:
        pytest.skip("adding an address requires CAP_NET_ADMIN")


def swap_and_restart(a, b):
    a.stop()
    b.stop()
    a.address, b.address = b.address, a.address
    a.start()
    b.start()


def expect_moved(nodes, moved):
    table = kho(nodes, *STATUS, "--details", expect=3).out.decode()
    found = dict(re.findall(r"^Node ([abc]) responds at (\S+), but", table, re.MULTILINE))
    assert "kho node set-address --all" in table, table
    assert found == {node.name: node.address for node in moved} and "readmit" not in table, table
    assert re.findall(r"^([abc]) .* moved$", table, re.MULTILINE) == [node.name for node in moved], \
        table


@pytest.mark.quick
def test_init_rejects_addresses_that_other_machines_cannot_use(clusters, not_a_node):
    a = clusters.member("a").start()
    result = run(KHO, "cluster", "init", a.address, "10.9.9.9", expect=2)
    assert "%s is a loopback address, but 10.9.9.9:7700 is not" % a.address in result.text, \
        str(result)
    result = run(KHO, "cluster", "init", a.address.replace("127.0.0.1", "0.0.0.0"), expect=2)
    assert "is a wildcard address" in result.text, str(result)
    result = run(KHO, "cluster", "init", not_a_node, expect=6)
    assert "node a (%s) sent an invalid HELLO: %s" % (not_a_node, NOT_KHO) in result.text, str(result)


@pytest.mark.parametrize("host", [pytest.param("127.0.0.1", marks=pytest.mark.quick), "[::1]"], ids=["ipv4", "ipv6"])
def test_status_prints_the_addresses_as_they_were_given(clusters, host):
    if host == "[::1]" and not has_ipv6():
        pytest.skip("this machine has no IPv6 loopback address")
    nodes = form_cluster(clusters, host)
    assert listed(nodes) == {node.name: node.address for node in nodes}, "status prints the addresses"


@pytest.mark.quick
@pytest.mark.lengthy
def test_errors_name_the_peer_and_the_cause(nodes, nowhere, not_a_node):
    result = run(KHO, "--cluster", nowhere + " " + not_a_node, "--deadline", "5s", "status",
                 expect=None)
    assert (lines(result)[1:] == ["kho: seed %s: %s" % (nowhere, REFUSED),
                                  "kho: seed %s: %s" % (not_a_node, NOT_KHO)]), str(result)
    expect_line(kho(nodes, "node", "add", "d", nowhere, expect=3),
                "node d (%s): %s; first initialise an empty node there with 'kho-node init', and "
                "start it" % (nowhere, REFUSED))

    result = run(KHO, "--cluster", "a,,b", "status", expect=2)
    expect_line(result,
                "--cluster: invalid address '': it is empty; write HOST:PORT (the list is 'a,,b')")


@pytest.mark.quick
def test_status_finds_two_nodes_that_swapped_their_addresses(nodes, no_stalls):
    a, b, _ = nodes
    swap_and_restart(a, b)
    expect_moved(nodes, (a, b))
    swap_and_restart(a, b)
    assert as_service(nodes, "get", "t", "k").out.strip() == b"v"


@pytest.mark.quick
@pytest.mark.lengthy
def test_every_node_can_restart_at_another_address(nodes, no_stalls):
    """The search for moved nodes ends after two seconds."""
    a, b, c = nodes
    old = {node.name: node.address for node in nodes}
    for node, port in zip(nodes, free_ports(3)):
        node.stop()
        node.address = "127.0.0.1:%d" % port
        node.start()
    expect_moved(nodes, nodes)
    result = kho(nodes, *STATUS, "--json", expect=3)
    assert [node["cause"]["code"] for node in result.json()["nodes"]] == ["ECONNREFUSED"] * 3, \
        str(result)
    result = kho(nodes, "verify", expect=3)
    for node in nodes:
        expect_line(result,
                    "node %s is not at %s but at %s; if it has moved, run 'kho node set-address %s %s'" % (
                        node.name, old[node.name], node.address, node.name, node.address))
    result = kho(nodes, "--deadline", "5s", "collection", "create", "u", expect=3)
    assert "--force" not in result.text and "node a is not at" in result.text, str(result)
    result = kho(nodes, "cluster", "set-authority", "b", "--force", expect=6)
    assert "the map authority, node a, is not lost: it is running at " + a.address in result.text, \
        str(result)
    kho(nodes, "node", "set-address", "b", b.address)

    # The command fails as long as the seeds lack a node that has moved.
    record = "node", "set-address", "--all", "--json"
    assert "at no address: a,c;" in kho([b], *record, expect=3).text
    assert kho([a, b], *record, expect=8).json()["moved"] == {"a": a.address}
    for moved in {"c": c.address}, {}:
        assert kho(nodes, *record).json()["moved"] == moved
    assert listed(nodes) == {node.name: node.address for node in nodes}, \
        "the map has the new addresses"
    assert as_service(nodes, "get", "t", "k").out.strip() == b"v", "the record is still there"


def test_a_loopback_cluster_takes_no_other_address_but_can_move_to_one(external_address, clusters):
    nodes = form_cluster(clusters)
    clusters.member("d", "10.9.9.1:7700").start()
    assert "would mix loopback" in kho(nodes, "node", "add", "d", "10.9.9.1", expect=2).text, "add"
    for node, port, warnings in zip(nodes, free_ports(3), (2, 1, 0)):
        node.stop()
        node.address = "10.9.9.1:%d" % port
        node.start()
        result = kho(nodes, "node", "set-address", node.name, node.address)
        assert result.text.count("is a loopback address") == warnings, str(result)
    assert "warning" not in kho(nodes, "node", "add", "d", "10.9.9.1", "--plan").text, "no warning"


def test_a_name_that_resolves_only_to_loopback_causes_a_warning(external_address, clusters):
    host = loopback_name()
    if host is None:
        pytest.skip("the name of this machine does not resolve only to loopback addresses")
    *nodes, d = [clusters.member(name, "10.9.9.1:%d" % port)
                 for name, port in zip("abcd", free_ports(4))]
    clusters.of(nodes, partitions=16)
    d.start()
    e = clusters.member("e", "%s:%d" % (host, free_ports(1)[0])).start()
    warning = "warning: %s resolves only to loopback" % host
    assert warning in kho(nodes, "node", "add", "e", e.address, "--plan").text, "add warns"
    result = run(KHO, "cluster", "init", d.address, e.address, "--out", path("other-map"),
                 "--names", "d,e", "--partitions", "16")
    assert result.text.count(warning) == 1, "init warns: %s" % result
