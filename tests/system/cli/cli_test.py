"""The `kho` command accepts values from all sources and keys of any bytes, prints results as tables
and as JSON, and returns exit codes that scripts can rely on."""

import json
import os
import random
import re
import shlex
import signal
import subprocess
import time
import uuid
from pathlib import Path

import pytest

from harness import AGENT, KHO, ROOT, STATUS, path, pause, run, say, use_endless_deadline, wait_for
from preloading import preloaded

UUID = "3f2b8c1e-9a47-0d65-b1c0-5e7a92d4f803"
LOOKALIKE = UUID.replace("-", "%2D", 1)
UNREACHABLE = (KHO, "get", "c", "k", "--cluster", "127.0.0.1:1", "--deadline", "700ms")


@pytest.fixture(scope="module")
def cluster(clusters):
    """The cluster of the tests that neither harm it nor depend on all of its contents."""
    return clusters.local("notes")


@pytest.fixture(scope="module")
def largest_value(cluster):
    """Stores the record notes/large, and returns its value."""
    value = b"x" * (16 << 20)
    Path(path("large")).write_bytes(value)
    cluster.kho("put", "notes", "large", "@" + path("large"))
    return value


@pytest.mark.quick
@pytest.mark.parametrize("args, text", [
    (("put", "c"), "kho put COLLECTION KEY"),
    (("frobnicate",), "'kho help' lists the commands"),
    (("local", "frobnicate"), "kho local up"),
    (("get", "c", "k", "--frobnicate"), "see 'kho help get'"),
    (("get", "c", "k", "--deadline", "soon"), "500ms or 10s"),
    (("get", "c", "k", "--deadline"), "needs a value"),
    (("get", "c", "k", "--deadline", "5"), "'5' has no unit; write for example 5s or 5m"),
    (("collection", "drop", "c", "--yes", "--cluster", ""), "--cluster is empty"),
    (("get", "c", "k", "--dir="), "--dir is empty"),
    (("get", "c", "k", "--etcd", ""), "--etcd is empty"),
    (("get", "c", "k", "--json=yes"), "takes no value"),
    (("get", "c", "k", "--dir", "nowhere"), "kho local up"),
    (("get", "c", "k", "--cluster", "host:port"), "HOST:PORT"),
    (("put", "c", "k", "@nowhere"), "cannot open the value file"),
    (("put", "c", "k", "v", "--token", "abc"), "128 hex digits"),
    (("get", "c", "%zz", "--escaped"), "two hex digits"),
    (("help", "put", "get"), "'put' has no subcommand 'get'"),
    (("help", "collection", "frob"), "kho collection create"),
    (("ls", "--limit", "1"), "kho ls COLLECTION"),
    (("ls", "c", "k"), "--group"),
    (("backup", "dir"), "kho backup create"),
    (("backup", "prune", "dir"), "--retention"),
    (("limit", "set", "tax"), "--ops or --bytes"),
    (("status", "--etcd", "ftp://foo", "--cluster", "127.0.0.1:1"), "http://HOST:PORT"),
    (("import", "c", "x.bin"), "--format"),
    (("import", "c", "-", "--format", "xml"), "one of deb822"),
    (("get", "c"), "too few arguments: kho get needs a KEY"),
    (("get", "c", "k", "f", "x"), "too many arguments: kho get COLLECTION [KEY [FILE]]"),
    (("get", "c", "--keys-from", "f"), "add --json to --keys-from"),
    (("get", "c", "k", "--keys-from", "f"), "give neither a KEY nor a FILE"),
    (("del", "c", "--keys-from", "/dev/null"), "/dev/null has no keys"),
    (("del", "c"), "too few arguments: kho del needs a KEY"),
    (("status", "x"), "too many arguments: kho status"),
    (("audit", "collect"), "too few arguments: kho audit collect DIR"),
    (("node", "set-address", "a", "b", "c"), "too many arguments: kho node set-address"),
    (("import", "c", "-", "--format", "lines", "--key", "id"), "no fields"),
])
def test_usage_error_names_the_remedy_without_a_cluster(args, text):
    result = run(KHO, *args, expect=2)
    assert text in result.text, "'%s' is missing: %s" % (text, result)
    assert not result.out, "errors go to stderr only: %s" % result


@pytest.mark.quick
@pytest.mark.parametrize("args, text", [
    (("--auto-replace", "30"), "no unit; write for example 30s or 30m"),
    (("--auto-replace", "29s"), "at least 30 s"),
    (("--interval", "100ms", "--auto-replace", "5s"), "at least 6.0 s"),
    (("notes", "--auto-replace", "1m"), "remove the collection 'notes'"),
    (("--auto-replace", "1m", "--standby", "foo:"), "address 'foo:'"),
])
def test_usage_error_of_the_repair_job_names_the_remedy(args, text):
    result = run(AGENT, "repair", *args, expect=2)
    assert text in result.text and not result.out, "'%s' is on stderr: %s" % (text, result)


@pytest.mark.quick
@pytest.mark.parametrize("args, message", [
    (("statsu",), "unknown command 'statsu'; did you mean 'kho status'?"),
    (("delete", "c", "k"), "unknown command 'delete'; did you mean 'kho del'?"),
    (("drain", "a"), "unknown command 'drain'; did you mean 'kho node drain'?"),
    (("node", "darin"), "unknown command 'node darin'; did you mean 'kho node drain'?"),
    (("node", "rebalance"),
     "unknown command 'node rebalance'; did you mean 'kho cluster rebalance'?"),
    (("hold", "list"), "unknown command 'hold list'; did you mean 'kho hold ls'?"),
    (("node", "ls"), "unknown command 'node ls'; 'kho help' lists the commands"),
    (("frobnicate",), "unknown command 'frobnicate'; 'kho help' lists the commands"),
    (("ls", "c", "--limt", "1"), "unknown option '--limt'; did you mean '--limit'?"),
    (("ls", "--clsuter=x"), "unknown option '--clsuter=x'; did you mean '--cluster'?"),
])
def test_mistyped_command_or_option_gets_a_suggestion(args, message):
    result = run(KHO, *args, expect=2)
    assert result.err.decode().splitlines()[-1] == "kho: " + message, \
        "the error is '%s': %s" % (message, result)
    result = run(KHO, *args, "--json", expect=2)
    assert result.json() == {"code": "EUSAGE", "message": message}, "the same error as JSON: %s" % result


@pytest.mark.quick
def test_help_fits_one_screen_and_leads_to_every_command():
    overview = run(KHO, "help").text
    lines = overview.splitlines()
    assert len(lines) + 2 <= 24 and max(map(len, lines)) <= 80, "it fits between two prompts: " + overview
    assert re.findall(r"^  kho help (\w+)", overview, re.M) == ["COMMAND", "commands", "options"]
    assert "kho-agent" in overview and "kho-agent" in run(KHO, "help", "commands").text, "the daemons"
    words = ", ".join(re.findall(r"^  [A-Z].*  (.*)", overview, re.M)).split(", ")
    reached = "".join(run(KHO, "help", word).text for word in words)
    listed = run(KHO, "help", "commands").text.split("\nOther:")[0]
    commands = set(re.findall(r"^  ([a-z-]+(?: [a-z-]+)?)(?:  |$)", listed, re.M))
    assert set(words) == {command.split()[0] for command in commands}
    for command in commands:
        assert re.search(r"^(Usage:| ) kho %s\s" % command, reached, re.M), "the help leads to " + command


@pytest.mark.quick
@pytest.mark.lengthy
def test_every_help_fits_in_80_columns_and_has_an_example():
    overview = run(KHO, "help", "commands").text + run(KHO, "help", "options").text
    assert ("Exit codes" in overview and "1  no such record or grant" in overview and
            "7  no such collection or node" in overview), "help lists the exit codes"
    commands = re.findall(r"^  ([a-z-]+(?: [a-z-]+)?)(?:  |$)", overview.split("\nOther:")[0], re.M)
    assert len(commands) == Path(ROOT, "client/tools/cli/common/commands.h").read_text().count("X(command_"), \
        "help lists all commands: %s" % commands
    for topic in ["commands", "options", "collection", "trash", "cluster", "node", "cert", "local"] + commands:
        text = run(KHO, "help", *topic.split()).out.decode()
        assert max(map(len, text.splitlines())) <= 80, "the help fits in 80 columns: %s" % text
        if topic in commands:
            assert text.startswith("Usage: kho " + topic), "the help begins with the usage: %s" % text
            assert "kho " + topic in text.partition("\nExamples:\n")[2].split("\n\n")[0], \
                "the help has an example: %s" % text
    assert run(KHO, "help", "help").out == run(KHO, "help").out, "help of help"


@pytest.mark.quick
def test_version_is_printed_as_text_and_json():
    assert run(KHO, "version").out.startswith(b"kho "), "version"
    assert (run(KHO, "version", "--json").json() ==
            {"code": "OK", "version": run(KHO, "version").out.decode().split()[1]}), "version --json"


@pytest.mark.quick
def test_unreachable_cluster_is_reported_by_the_given_deadline():
    use_endless_deadline()
    assert "are they running?" in run(*UNREACHABLE, expect=3).text


@pytest.mark.quick
def test_values_from_an_argument_standard_input_or_a_file_are_unchanged(cluster):
    binary = bytes(range(256)) * 5
    with open(path("value"), "wb") as file:
        file.write(binary)
    cluster.kho("put", "notes", "argument", "xin chào")
    cluster.kho("put", "notes", "stdin", "-", stdin=b"line\n\0" + binary)
    cluster.kho("put", "notes", "file", "@" + path("value"))
    cluster.kho("put", "notes", "empty", "")
    cluster.kho("put", "notes", "--", "-dash", "v")
    for key, value in ((b"argument", "xin chào".encode()), (b"stdin", b"line\n\0" + binary),
                       (b"file", binary), (b"empty", b"")):
        assert cluster.kho("get", "notes", key.decode()).out == value, "value of %s" % key
    assert cluster.kho("get", "notes", "--", "-dash").out == b"v", "a key with a dash"
    text = cluster.kho("get", "notes", "argument", "--json").json()
    assert text["value"] == "xin chào" and text["length"] == 9, "get --json: %s" % text
    assert cluster.kho("get", "notes", "file", "--json").json()["value_hex"] == binary.hex(), \
        "get --json of bytes"
    cluster.kho("put", "notes", "zeros", "-", stdin=bytes(1000))
    assert cluster.kho("get", "notes", "zeros", "--json").json()["value_hex"] == "00" * 1000, \
        "a value with control bytes is printed as hex"


@pytest.mark.quick
def test_environment_variable_or_option_selects_the_cluster(cluster):
    cluster.kho("put", "notes", "argument", "xin chào")
    addresses = cluster.kho("local", "status", "--json").json()["cluster"]
    os.environ.update(cluster.as_service(), KHO_CLUSTER=addresses)
    assert run(KHO, "get", "notes", "argument").out == "xin chào".encode(), "KHO_CLUSTER"
    del os.environ["KHO_CLUSTER"]
    assert (run(KHO, "--cluster", addresses.split(",")[1], "get", "notes", "argument").out ==
            "xin chào".encode()), "one seed is enough"


@pytest.mark.quick
@pytest.mark.parametrize("raw, printed", [
    (b"100%", b"100%25"), ("Hà Nội".encode(), "Hà Nội".encode()), (b"a\nb", b"a%0Ab"),
    (b"\xff a", b"%FF%20a")])
def test_keys_of_any_bytes_are_printed_so_that_they_can_be_read_back(cluster, raw, printed):
    cluster.kho("put", "notes", printed.decode(), "odd", "--escaped")
    keys = cluster.kho("ls", "notes", "--keys").out.splitlines()
    assert printed in keys, "%s is listed as %s: %s" % (raw, printed, keys)
    assert run(KHO, "--dir", cluster.dir, "get", "notes", os.fsdecode(raw)).out == b"odd", \
        "the raw key %s" % raw


@pytest.mark.quick
def test_get_stat_and_del_take_many_keys_from_a_file(cluster):
    appended = cluster.kho("append", "notes", "last").out.decode().strip()
    cluster.kho("put", "notes", "many-70", "value")
    keys = ["many-%d" % number for number in range(150)] + [appended]
    lines = "\n".join(keys).encode()

    def results(verb, expect):
        result = cluster.kho(verb, "notes", "--keys-from", "-", "--json", stdin=lines, expect=expect)
        found = [json.loads(line) for line in result.out.splitlines()]
        assert [record["key"] for record in found] == keys, "one line per key, in their order"
        return {record["key"]: record for record in found if record["code"] == "OK"}

    assert {key: record["value"] for key, record in results("get", 1).items()} == \
        {"many-70": "value", appended: "last"}
    assert [record["length"] for record in results("stat", 1).values()] == [5, 4]
    assert len(results("del", 0)) == len(keys) and not results("get", 1)

    result = cluster.kho("get", "absent", "--keys-from", "-", "--json", "--literal", stdin=lines, expect=7)
    assert b"the last 87 keys were not tried" in result.err, result


@pytest.mark.quick
def test_append_prints_its_key_as_a_uuid(cluster):
    key = cluster.kho("append", "notes", "an event").out.decode().strip()
    assert cluster.kho("get", "notes", key, "--escaped").out == b"an event", "the key of an append"
    assert str(uuid.UUID(key)) == key, "append prints its key as a UUID: %s" % key
    assert cluster.kho("get", "notes", key).out == b"an event", "get accepts the UUID"
    escaped = "".join("%%%02X" % byte for byte in uuid.UUID(key).bytes)
    assert cluster.kho("get", "notes", escaped, "--escaped").out == b"an event", \
        "the key consists of the UUID's 16 bytes"


@pytest.mark.quick
def test_uuid_stands_for_16_bytes_unless_it_is_literal_or_only_the_text_key_exists(cluster):
    cluster.kho("put", "notes", UUID, "text", "--literal")
    assert cluster.kho("get", "notes", UUID).out == b"text", "get finds the text key"
    assert cluster.kho("stat", "notes", UUID, "--json").json()["key"] == LOOKALIKE, "stat finds the text key"
    cluster.kho("put", "notes", UUID, "newer")
    assert cluster.kho("get", "notes", UUID, "--literal").out == b"newer", "put replaces the text key"
    cluster.kho("get", "notes", UUID, "--escaped", expect=1)
    cluster.kho("del", "notes", UUID)
    cluster.kho("get", "notes", UUID, "--literal", expect=1)
    cluster.kho("put", "notes", UUID, "bytes")
    cluster.kho("put", "notes", UUID, "text", "--literal")
    for command, *value in (("put", "v"), ("get",), ("stat",), ("del",)):
        assert (cluster.kho(command, "notes", UUID, *value, "--json", expect=2).json() ==
                {"code": "EUSAGE",
                 "message": "notes/%s names two records; add --literal for the one whose key is this "
                            "text, or --escaped for the one whose key is the 16 bytes" % UUID}), \
            "%s refuses an ambiguous key" % command
    for args, printed, value in (((UUID, "--escaped"), UUID, b"bytes"),
                                 ((UUID.upper(),), UUID, b"bytes"),
                                 ((UUID, "--literal"), LOOKALIKE, b"text"),
                                 ((LOOKALIKE, "--escaped"), LOOKALIKE, b"text")):
        assert cluster.kho("get", "notes", *args).out == value, "the value of %s" % (args,)
        assert cluster.kho("stat", "notes", *args, "--json").json()["key"] == printed, \
            "%s is printed as %s" % (args, printed)
    keys = cluster.kho("ls", "notes", "--keys").out.decode().splitlines()
    assert UUID in keys and LOOKALIKE in keys, "ls distinguishes the two keys: %s" % keys
    cluster.kho("del", "notes", UUID, "--literal")
    cluster.kho("get", "notes", UUID, "--literal", expect=1)
    assert cluster.kho("get", "notes", UUID).out == b"bytes", "del --literal deletes only the text key"
    assert "contradict" in cluster.kho("get", "notes", UUID, "--literal", "--escaped", expect=2).text, \
        "--literal and --escaped cannot be combined"


@pytest.mark.quick
def test_text_that_is_not_utf8_is_escaped_in_json(cluster):
    saved = cluster.kho("cluster", "map", "--out", path(os.fsdecode(b"\xff.map")), "--json").json()
    assert saved["code"] == "OK" and saved["map"].endswith("%FF.map"), "the saved map: %s" % saved

    result = run(KHO, os.fsdecode(b"frobnicate\xff"), "--json", expect=2)
    assert result.json()["message"] == "unknown command 'frobnicate%FF'; 'kho help' lists the commands", \
        "only the invalid byte of a message is escaped: %s" % result


def test_cluster_init_validates_the_etcd_url_first_and_reports_a_failed_move(clusters):
    member = clusters.member("single").start()
    init = (KHO, "cluster", "init", member.address, "--out", path("single.map"), "--deadline", "3s")
    result = run(*init, "--etcd", "ftp://garbage", expect=2)
    assert "invalid endpoint" in result.text and not os.path.exists(path("single.map")), \
        "no cluster is created: %s" % result
    result = run(*init, "--etcd", "127.0.0.1:1", expect=None)
    assert (result.code != 0 and "the cluster was created" in result.text and
            "kho cluster set-authority etcd" in result.text), "the next step is named: %s" % result
    member.stop()


@pytest.mark.quick
def test_unknown_name_in_lost_changes_nothing(cluster):
    before = cluster.kho("cluster", "map", "--json").json()
    assert (cluster.kho("cluster", "set-authority", "b", "--force", "--lost", "a,typo", "--json",
                        expect=7).json() ==
            {"code": "ENONODE", "message": "--lost: the cluster has no node named 'typo'"}), \
        "the unknown name is reported"
    assert cluster.kho("cluster", "map", "--json").json() == before, "the map is unchanged"


@pytest.mark.quick
def test_missing_record_collection_and_node_have_their_exit_codes(cluster):
    cluster.kho("put", "notes", "argument", "xin chào")
    assert "no record" in cluster.kho("get", "notes", "nope", expect=1).text, "a missing record is reported"
    result = cluster.kho("stat", "notes", "argument", "nope", expect=1)
    assert b"argument" in result.out and b"nope" in result.err, \
        "stat reports the existing and the missing key: %s" % result
    assert "'kho ls' lists the collections" in cluster.kho("get", "nope", "k", expect=7).text, \
        "the error for a missing collection says how to list the collections"
    for args in (("verify", "nope"), ("repair", "nope")):
        result = cluster.kho(*args, expect=7)
        assert "nope: the cluster has no such collection" in result.text and not result.out, "%s" % result
    assert "no node nope" in cluster.kho("node", "set-zone", "nope", "x", expect=7).text, \
        "a missing node is reported"
    cluster.kho("del", "notes", "argument")
    cluster.kho("get", "notes", "argument", expect=1)
    cluster.kho("del", "notes", "argument")


@pytest.mark.quick
def test_invalid_collections_and_keys_are_rejected(cluster):
    cluster.kho("collection", "create", "notes", expect=6)
    cluster.kho("collection", "create", "notes", "--if-missing")
    cluster.kho("collection", "create", "Not Allowed", expect=2)
    cluster.kho("put", "Not Allowed", "k", "v", expect=2)
    assert "--replicas 4" in cluster.kho("collection", "create", "four", "--replicas", "4", expect=2).text, \
        "more replicas than the map has are rejected"
    cluster.kho("put", "notes", "k" * 1025, "v", expect=2)
    cluster.kho("put", "notes", "", "v", expect=2)


@pytest.mark.quick
def test_value_has_at_most_16_mib(cluster, largest_value):
    assert cluster.kho("get", "notes", "large").out == largest_value
    Path(path("large")).write_bytes(largest_value + b"x")
    assert "16777216" in cluster.kho("put", "notes", "large", "@" + path("large"), expect=2).text, \
        "a value above the size limit is rejected"


@pytest.mark.quick
def test_ls_prints_one_line_per_record(cluster, largest_value):
    for key in ("listed", "listed%0A", "listed%FF", "listed%25"):
        cluster.kho("put", "notes", key, "v", "--escaped")
    listed = cluster.kho("ls", "notes", "--json").out.splitlines()
    assert len(listed) == len(cluster.kho("ls", "notes", "--keys").out.splitlines()), "ls --json"
    assert len(cluster.kho("ls", "notes", "--limit", "3").out.splitlines()) == 3, "ls --limit"
    assert all(json.loads(line)["code"] == "OK" for line in listed), "each listed record has a code"


@pytest.mark.quick
@pytest.mark.lengthy
def test_results_are_printed_as_json_and_as_plain_tables(clusters):
    cluster = clusters.local("notes")
    say("JSON")
    put = cluster.kho("put", "notes", "j", "v", "--json").json()
    stat = cluster.kho("stat", "notes", "j", "--json").json()
    assert (put["outcome"] == "applied" and put["version"] == stat["version"] and
            put["hash"] == stat["hash"]), "put and stat agree: %s %s" % (put, stat)
    assert cluster.kho("collection", "ls", "--json").json()["collections"][0]["name"] == "notes", \
        "collection ls"
    for args in (("put", "notes", "j2", "v"), ("get", "notes", "j2"), ("stat", "notes", "j2"),
                 ("del", "notes", "j2"), ("append", "notes", "v"), ("ls",), ("collection", "ls"),
                 ("collection", "create", "notes", "--if-missing"), STATUS, ("repair",),
                 ("verify",), ("cluster", "map"), ("local", "status"),
                 ("export", "notes", path("notes.kho"))):
        result = cluster.kho(*args, "--json")
        assert result.json()["code"] == "OK" and "message" not in result.json(), \
            "the code is OK, without a message: %s" % result
    verify = cluster.kho("verify", "--json").json()
    assert verify["equal"] and verify["collections"][0]["collection"] == "notes", "verify: %s" % verify
    assert cluster.kho("repair", "--json").json()["records_copied"] == 0, "nothing to repair"
    status = cluster.kho(*STATUS, "--json").json()
    assert len(status["nodes"]) == 3 and all(node["reachable"] for node in status["nodes"]), "status"
    assert (status["zones"], status["collections"]) == (3, 1), \
        "status counts the zones and collections: %s" % status

    say("tables")
    lines = cluster.kho(*STATUS, "--details").out.decode().splitlines()
    assert max(len(line) for line in lines if " --dir " not in line) <= 80, "status fits in 80 columns: %s" % lines
    second_table = next(at for at, line in enumerate(lines) if "COMPACTED" in line) - 1
    assert lines[second_table] == "" and lines[second_table - 4].split()[:2] == ["NODE", "ADDRESS"], \
        "status --details has the tables of nodes: %s" % lines
    ends = [lines[second_table + 1].index(title) + len(title) for title in
            ("KEY ROOM", "LOG", "DEAD", "COMPACTED", "SCRUBBED", "SCRUB AGE", "CACHE")]
    for line in lines[second_table + 2:second_table + 5]:
        assert line[0] in "abc" and len(line) == ends[-1] and all(line[at - 1] != " " for at in ends), \
            "each value is aligned with its column title: %s" % lines
    for args in (STATUS, ("verify",), ("repair",), ("collection", "ls"), ("stat", "notes", "j")):
        lines = cluster.kho(*args).out.decode().splitlines()
        assert len(lines) >= 2 and "\033" not in "".join(lines), "a plain table of %s" % (args,)


@pytest.mark.quick
@pytest.mark.parametrize("args, exit_code, code", [
    (("get", "notes", "nope"), 1, "ENOTFOUND"),
    (("stat", "notes", "nope"), 1, "ENOTFOUND"),
    (("put", "notes"), 2, "EUSAGE"),
    (("collection", "create", "Not Allowed"), 2, "ECOLLECTIONNAME"),
    (("collection", "create", "notes"), 6, "ECOLLECTIONEXISTS"),
    (("get", "nope", "k"), 7, "ENOCOLLECTION"),
    (("ls", "nope"), 7, "ENOCOLLECTION"),
    (("verify", "nope"), 7, "ENOCOLLECTION"),
    (("node", "set-zone", "nope", "x"), 7, "ENONODE"),
    (("local", "stop", "nope"), 7, "ENONODE"),
    (("local", "status", "--dir", "nowhere"), 7, "ENOLOCAL"),
])
def test_error_as_json_has_a_stable_code_and_the_message(cluster, args, exit_code, code):
    result = cluster.kho(*args, "--json", expect=exit_code)
    assert (result.json()["code"] == code and result.json()["message"] in result.err.decode() and
            result.json()["message"]), "one object with %s and the message: %s" % (code, result)


@pytest.mark.quick
def test_cluster_map_is_printed_and_exported(cluster):
    text = cluster.kho("cluster", "map").out.decode()
    assert "map authority a" in text and text.count("up") == 3 and "notes" in text, "the map: %s" % text
    report = cluster.kho("cluster", "map", "--json").json()
    assert ([node["name"] for node in report["nodes"]] == ["a", "b", "c"] and
            len(report["partitions"]) == 4096 and all(len(set(row)) == 3 for row in report["partitions"])), \
        "the map as JSON names the replicas of each partition"
    cluster.kho("cluster", "map", "--out", path("copy"))
    assert run(KHO, "cluster", "map", path("copy")).out.decode() == text, \
        "the exported map prints the same text"
    Path(path("value")).write_bytes(bytes(range(256)) * 5)
    assert "not a kho map" in run(KHO, "cluster", "map", path("value"), expect=6).text, \
        "a file that is not a map is rejected"
    assert "No such file" in run(KHO, "cluster", "map", path("nowhere"), expect=6).text, \
        "a missing file is reported"
    run(KHO, "cluster", "map", path("copy"), "--out", path("other"), expect=2)


@pytest.mark.quick
def test_dropping_a_collection_needs_confirmation(cluster, no_stalls):
    """A withdrawal of access waits only briefly for a slow node, and then exits with code 8."""
    cluster.kho("collection", "create", "old")
    cluster.kho("put", "old", "k", "v")
    result = cluster.kho("collection", "drop", "old", expect=2)
    assert "1 record (including tombstones)" in result.text and "--yes" in result.text, \
        "without a terminal, --yes is required: %s" % result
    assert cluster.kho("get", "old", "k").out == b"v", "the unconfirmed drop deleted nothing"
    planned = cluster.kho("collection", "drop", "old", "--plan", "--json").json()
    assert planned["records"] == 1 and planned["planned"] is True, "a plan: %s" % planned
    assert cluster.kho("get", "old", "k").out == b"v", "--plan changes nothing"
    for reply, code in ((b"\n", 2), (b"n\n", 2), (b"y\n", 0)):
        master, terminal = os.openpty()
        process = subprocess.Popen([KHO, "--dir", cluster.dir, "collection", "drop", "old"],
                                   stdin=terminal, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
        os.write(master, reply)
        text = process.communicate(timeout=30)[0]
        assert process.returncode == code and b"moved to the trash and deleted in 7 days.\nProceed?" in text, \
            "the command asks for confirmation: %s" % text
        os.close(master)
        os.close(terminal)
    assert "no such collection" in cluster.kho("get", "old", "k", expect=7).text, \
        "the collection no longer exists"
    assert "nothing to do" in cluster.kho("collection", "drop", "old", "--yes").text, \
        "dropping it again does nothing"
    cluster.kho("collection", "create", "old")
    cluster.kho("get", "old", "k", expect=1)
    assert cluster.kho("collection", "drop", "old", "--yes", "--json").json()["records"] == 0, \
        "the recreated collection is empty"


@pytest.mark.quick
def test_collection_takes_over_the_name_of_another(cluster):
    cluster.kho("collection", "create", "city")
    cluster.kho("put", "city", "k", "old")
    cluster.kho("collection", "create", "city-2026", "--copy-of", "city")
    cluster.kho("put", "city-2026", "k", "new")
    assert "--take-over" in cluster.kho("collection", "rename", "city-2026", "city", expect=6).text, \
        "the name is taken"
    cluster.kho("collection", "rename", "city-2026", "city", "--take-over")
    assert cluster.kho("get", "city", "k").out == b"new", "the name refers to the new collection"
    names = [row["name"] for row in cluster.kho("ls", "--json").json()["collections"]]
    old, = [row["entry"] for row in cluster.kho("trash", "ls", "--json").json()["trash"]
            if row["collection"] == "city"]
    assert "city-2026" not in names and cluster.kho("get", old, "k").out == b"old", \
        "the old collection is kept in the trash"
    cluster.kho("trash", "empty", old, "--yes")
    assert "nothing to do" in cluster.kho("collection", "rename", "city-2026", "city").text, \
        "repeating the rename does nothing"
    cluster.kho("collection", "rename", "city-2026", "town", expect=7)
    assert "Bad Name: " in cluster.kho("collection", "rename", "city", "Bad Name", expect=2).text, \
        "the error quotes the invalid name"
    for option in (("--replicas", "2"), ("--separator", ":")):
        result = cluster.kho("collection", "rename", "city", "town", *option, expect=2)
        assert "see 'kho help collection rename'" in result.text, \
            "a rename cannot change the placement: %s" % result
    assert "OLD NEW" in cluster.kho("collection", "rename", "city", expect=2).text, \
        "a rename needs the new name"


@pytest.mark.quick
def test_closed_pipe_ends_the_command_silently(cluster, largest_value):
    process = subprocess.Popen([KHO, "--dir", cluster.dir, "get", "notes", "large"],
                               stdout=subprocess.PIPE, stderr=subprocess.PIPE)
    process.stdout.read(10)
    process.stdout.close()
    assert process.stderr.read() == b"", "a broken pipe prints no error"
    assert process.wait(20) == -signal.SIGPIPE, "SIGPIPE ends the command"


@pytest.mark.quick
@pytest.mark.parametrize("args", [("help",), ("ls", "notes"), ("get", "notes", "large"),
                                  ("export", "notes", "-", "--format", "records")])
def test_write_error_on_standard_output_is_reported(cluster, largest_value, args):
    with open("/dev/full", "wb") as full:
        result = subprocess.run([KHO, "--dir", cluster.dir, *args], stdout=full,
                                stderr=subprocess.PIPE, timeout=30)
    assert result.returncode == 6 and b"cannot write to standard output" in result.stderr, \
        "a write error on standard output is reported: %s" % result


@pytest.mark.quick
@pytest.mark.parametrize("closed", ["<&-", ">&-", "2>&-", "<&- >&- 2>&-"])
def test_command_works_with_closed_standard_descriptors(cluster, closed):
    result = run("sh", "-c", '"$0" --dir "$1" put notes closed v ' + closed, KHO, cluster.dir)
    assert not result.text, "nothing is printed: %s" % result


@pytest.mark.quick
@pytest.mark.lengthy
def test_replicas_that_share_a_zone_are_reported(clusters):
    cluster = clusters.local()
    status = cluster.kho(*STATUS, "--json").json()
    assert status["partitions_sharing_zone"] == 0, "no partition shared a zone before: %s" % status
    for name, zones in (("a", 3), ("b", 2), ("c", 1)):
        result = cluster.kho("node", "set-zone", name, "x")
        assert ("in %d zone" % zones in result.text) == (zones < 3), \
            "a warning appears if fewer than 3 zones remain: %s" % result
    assert "1 zone for 3 replicas" in cluster.kho(*STATUS).text, "status reports the shared zone"
    status = cluster.kho(*STATUS, "--json").json()
    assert (status["zones"], status["partitions_sharing_zone"]) == (1, status["partitions"]), \
        "status --json reports the shared zone"
    for name in cluster.names:
        cluster.kho("node", "set-zone", name, name)
    assert "share a zone" not in cluster.kho(*STATUS).text, \
        "the warning disappears when each node has its own zone"


@pytest.mark.quick
def test_node_cannot_take_the_address_or_the_place_of_another(cluster):
    assert ("certificate for the name 'b'" in cluster.kho(
          "node", "set-address", "a", "127.0.0.1:%d" % cluster.port("b"), expect=10).text), \
        "the address of node b is rejected for node a"
    assert ("b is already in the map" in cluster.kho(
          "node", "replace", "a", "b", "127.0.0.1:%d" % cluster.port("b"), expect=6).text), \
        "a member cannot replace another node"


def catches_interrupt(process):
    with open("/proc/%d/status" % process.pid) as file:
        caught = next(line for line in file if line.startswith("SigCgt:"))
    return int(caught.split()[1], 16) >> (signal.SIGINT - 1) & 1


@pytest.mark.quick
def test_interrupted_change_explains_how_to_resume_it(clusters):
    cluster = clusters.local()
    stopped = [cluster.pid("b"), cluster.pid("c")]
    pause(*stopped)
    process = subprocess.Popen([KHO, "--dir", cluster.dir, "node", "set-weight", "a", "50"],
                               stdout=subprocess.PIPE, stderr=subprocess.PIPE)
    wait_for("the command is running", lambda: catches_interrupt(process))
    process.send_signal(signal.SIGINT)
    text = process.communicate(timeout=30)[1]
    assert b"interrupted: run the command again" in text and process.returncode == -signal.SIGINT, "%s" % text
    for pid in stopped:
        os.kill(pid, signal.SIGCONT)
    cluster.kho("node", "set-weight", "a", "100")
    cluster.kho("repair")


@pytest.mark.quick
@pytest.mark.lengthy
def test_calls_succeed_with_one_node_down_and_are_unavailable_with_two(clusters):
    cluster = clusters.local("notes")
    cluster.kill("b")
    cluster.kho("put", "notes", "one-down", "v")
    assert cluster.kho("get", "notes", "one-down").out == b"v"
    result = cluster.kho(*STATUS, "--details", expect=8)
    assert b"Node b is down" in result.out, "status shows the unreachable node: %s" % result
    status = cluster.kho(*STATUS, "--json", expect=8).json()
    assert (status["code"] == "EUNHEALTHY" and
            [(node["state"], node["code"]) for node in status["nodes"]] ==
            [("up", "OK"), ("unreachable", "EUNAVAILABLE"), ("up", "OK")]), \
        "status --json shows the unreachable node: %s" % status
    report = cluster.kho("repair", "--json", expect=3).json()
    assert report["code"] == "EUNAVAILABLE" and "a replica was unreachable" in report["message"], \
        "repair reports the unreachable replica: %s" % report
    assert result.out.count(b"\nb ") == 2 and result.out.count(b"\na ") == 4, \
        "b has no row in the tables of disk, memory and keys: %s" % result
    cluster.kho("verify", expect=3)
    cluster.kho("repair", expect=3)
    cluster.kill("c")
    cluster.kho("get", "notes", "one-down", expect=3)
    cluster.kho("put", "notes", "two-down", "v", expect=3)
    cluster.start("b", "c")
    cluster.kho("repair")
    cluster.kho("verify")


def test_calls_do_not_wait_for_nodes_that_are_down(clusters):
    cluster = clusters.local("notes")
    use_endless_deadline()
    cluster.kill("b")
    cluster.kho("put", "notes", "one-down", "v")
    assert cluster.kho("get", "notes", "one-down").out == b"v", "a get succeeds with one node down"
    cluster.kill("c")
    cluster.kho("get", "notes", "one-down", expect=3)
    cluster.kho("put", "notes", "two-down", "v", expect=3)


def test_write_in_doubt_is_resumed_with_its_token(clusters):
    slow, value = Path(path("slow")), random.randbytes(100000)
    poor_disk = {**preloaded("libpoor_disk.so"), "KHO_IO_ENGINE": "posix", "KHO_DISK_SLOW": str(slow)}
    cluster = clusters.of([clusters.member("a"), *(clusters.member(name, environment=poor_disk) for name in "bc")], "resumed")

    def put_in_doubt():
        """Two disks take longer than the deadline. A busy machine may also reach it before the write is sent."""
        put = cluster.kho("put", "resumed", "doubt", "-", "--json", "--deadline", "1400ms", stdin=value, expect=None)
        assert put.code in (3, 4), "the write is not applied or in doubt: %s" % put
        return put if put.code == 4 else None

    slow.touch()
    put = wait_for("a write in doubt", put_in_doubt, 120)
    slow.unlink()
    report = put.json()
    token = report["token"]
    assert (report["code"], report["outcome"]) == ("EINDOUBT", "in_doubt") and token.encode() in put.err

    verdict = cluster.kho("put", "resumed", "doubt", "-", "--token", token, "--json", stdin=value, expect=None)
    if verdict.code != 0:
        assert verdict.json()["code"] == "ENOTAPPLIED", "the token gets a verdict: %s" % verdict
        cluster.kho("put", "resumed", "doubt", "-", stdin=value)
    assert cluster.kho("get", "resumed", "doubt").out == value, "the resumed write is stored"
    cluster.kho("put", "resumed", "doubt", "another", "--token", token, expect=2)


@pytest.mark.slow
def test_only_ten_failed_deletes_are_printed_each_with_a_command_that_resumes_it(clusters):
    cluster = clusters.local(None)
    cluster.kho("collection", "create", "resumed")
    stopped = [cluster.pid("b"), cluster.pid("c")]
    least, most = 0, 1
    # search for a delay that pauses the nodes between the promises and the writes
    for _ in range(20):
        delay = (least + most) / 2
        process = subprocess.Popen([KHO, "--dir", cluster.dir, "del", "resumed", "--deadline", "1500ms",
                                    *["it's %d" % n for n in range(60000)]], stderr=subprocess.PIPE)
        time.sleep(delay)
        for pid in stopped:
            os.kill(pid, signal.SIGSTOP)
        err = process.communicate(timeout=30)[1].decode()
        for pid in stopped:
            os.kill(pid, signal.SIGCONT)
        # A node that is paused or late while the command connects to it gets a line of its own.
        node_lines = len(set(re.findall(r"^kho: node ([abc]) \(", err, re.M)))
        assert process.returncode in (0, 3, 4) and err.count("\n") - node_lines <= 11, \
            "at most 11 lines report the deletes: %s" % err[:3000]
        if " --token " in err:
            args = next(line for line in err.splitlines() if " --token " in line).split(": kho ")[1]
            verdict = cluster.kho("--json", *shlex.split(args), expect=None)
            assert verdict.json()["code"] in ("OK", "ENOTAPPLIED"), "the token gets a verdict: %s" % verdict
            break
        least, most = (delay, most + 0.1) if process.returncode == 3 else (max(least - 0.1, 0), delay)
    assert " --token " in err, "some deletes ended in doubt: %s" % err[:3000]


def test_ls_lists_a_group_in_key_order(clusters):
    cluster = clusters.local(None)
    cluster.kho("collection", "create", "events", "--separator", "/")
    cluster.admit("events")
    keys = ["7/%04d" % number for number in range(1200)]
    Path(path("events.jsonl")).write_text("".join('{"id":"%s"}\n' % key for key in keys + ["70/0"]))
    cluster.kho("import", "events", path("events.jsonl"), "--key", "id")

    def ls(*options):
        return cluster.kho("ls", "events", "--keys", "--group", "7", *options).out.decode().split()

    assert ls() == keys
    assert ls("--reverse", "--limit", "1001") == keys[::-1][:1001]
    assert ls("--start", "7/0010", "--end", "7%2F0012", "--escaped", "--reverse") == ["7/0011", "7/0010"]
    assert sorted(ls("--unordered")) == keys
    assert "need --group" in cluster.kho("ls", "events", "--reverse", expect=2).text
    officer = cluster.issue("service", "officer")
    cluster.grant("officer", "events", "erase")
    cluster.kho("ls", "events", "--group", "7", "--certs", officer, expect=10)
