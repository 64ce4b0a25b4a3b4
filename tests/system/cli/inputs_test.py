"""Every option, argument and part of a file is used or refused, and means the same in every command."""

import gzip
import json
import os
import re
import shlex
import time
from pathlib import Path

import pytest

from guide import blocks
from harness import AGENT, BIN, KHO, NODE, Node, path, run, wait_for

S3 = BIN + "/kho-s3"
USAGE = 2
MARK = b"\xef\xbb\xbf"
UUID = "3f2b8c1e-7a4d-4e11-9c22-5d3f6e8a9b01"
UUID_BYTES = "".join("%%%02X" % byte for byte in bytes.fromhex(UUID.replace("-", "")))
NOWHERE = "--cluster", "127.0.0.1:1", "--deadline", "1ms"


@pytest.fixture(scope="module")
def cluster(clusters):
    """Each test uses collections of its own."""
    return clusters.local(None, service=False)


def write(name, content):
    Path(path(name)).write_bytes(content)
    return name


def refused(phrase, *args):
    result = run(*args, expect=USAGE)
    assert phrase in result.text, result


def keys(cluster, collection, *options):
    return sorted(cluster.kho("ls", collection, "--keys", *options).out.decode().splitlines())


# --- Options -----------------------------------------------------------------------------------------

@pytest.mark.parametrize("program, command, option", [
    (KHO, "erase people --receipt r --keys-from monday --keys-from tuesday", "keys-from"),
    (KHO, "grant rm tax people --purpose assessment --purpose=refund", "purpose"),
    (KHO, "node add d h:1 --zone east e h:2 --zone west", "zone"),
    (AGENT, "mirror --to h:1 --to h:2", "to"),
    (S3, "add-key keys scanner --buckets scans --buckets photos", "buckets"),
    (BIN + "/kho-bench", "put --seconds 1 --seconds 0", "seconds"),
    (NODE, "run data --listen 127.0.0.1:1 --listen 127.0.0.1:2", "listen")])
def test_two_values_for_one_option_are_refused(program, command, option):
    refused("--%s is given twice, with different values" % option, program, *command.split())


@pytest.mark.parametrize("program, command, phrase", [
    (KHO, "restore backup people --actor --plan", "--actor needs a value"),
    (KHO, "undo backup people --since 14:05 --archive audit --service=", "--service is empty"),
    (KHO, "collection drop people --cluster 127.0.0.1:1 --dir trial", "--dir cannot override an earlier --cluster"),
    (KHO, "restore backup people --at 14:05 --point 3", "--at and --point contradict each other"),
    (KHO, "verify --lanes 2", "--lanes requires --deep"),
    (KHO, "policy export --key-file keys", "--key-file requires --from"),
    (KHO, "export people out.jsonl --columns id,name", "--columns applies only to csv and tsv"),
    (KHO, "export people out.kho --no-header", "--no-header applies only to csv and tsv"),
    (KHO, "import people in.jsonl --no-quotes", "--no-quotes applies only to csv and tsv"),
    (KHO, "append events x --key " + UUID, "--key requires --token"),
    (KHO, "--version 2", "too many arguments"),
    *((program, "version 2", "too many arguments") for program in (KHO, AGENT, S3, NODE, BIN + "/kho-bench")),
    *((program, "help options x", "too many arguments") for program in (KHO, AGENT, S3, BIN + "/kho-bench")),
    (AGENT, "help repair x", "too many arguments"),
    (AGENT, "repair --standby h:1", "--standby requires --auto-replace"),
    (AGENT, "backup dir --https-cert cert --https-key key", "--https-cert requires --listen")])
def test_an_option_that_would_have_no_effect_is_refused(program, command, phrase):
    refused(phrase, program, *command.split())


def test_redundant_options_keep_working(cluster):
    cluster.kho("collection", "create", "redundant", "--yes", "--yes", "--quota", "1G", "--quota=1G")
    run(KHO, *NOWHERE, "--certs", "missing", "--purpose", "wrapper",
        "grant", "add", "tax", "redundant", "read", "--purpose", "own", "--until", "2090-01-01T07:00+07:00",
        "--cluster", cluster.seeds(), "--deadline", "10s", "--certs", cluster.admin)
    grant, = cluster.kho("grant", "ls", "tax", "--json").json()["grants"]
    assert (grant["purpose"], grant["until_s"]) == ("own", 3786912000)


def test_a_purpose_selects_among_the_listed_grants_unless_it_is_a_wrappers(cluster):
    cluster.kho("collection", "create", "purposes")
    for purpose in "census", "refund":
        cluster.kho("grant", "add", "office", "purposes", "read", "--purpose", purpose, "--until", "1d")

    def purposes(*command):
        return [grant["purpose"] for grant in cluster.kho(*command, "--json").json()["grants"]]

    assert purposes("grant", "ls", "--purpose", "refund") == ["refund"]
    assert b"census" not in cluster.kho("grant", "ls", "--purpose", "refund").out
    assert purposes("--purpose", "wrapper", "grant", "ls", "office") == ["census", "refund"]


def test_advice_repeats_the_options_in_an_order_that_is_accepted(cluster):
    cluster.kho("collection", "create", "advised")
    cluster.kho("put", "advised", "lan", "x")
    options = "--dir", cluster.dir, "--cluster", cluster.seeds(), "--certs", cluster.admin
    assert " ".join(options) in run(KHO, *options, "erase", "advised", "lan", "--receipt", "receipts").text


def test_a_local_cluster_refuses_sizes_that_it_would_not_apply(cluster):
    for option in "--memory", "--segment-size":
        refused("was created with " + option, KHO, "--dir", cluster.dir, "local", "up", option, "99M")
    cluster.kho("local", "up", "--segment-size", "32768K")


def test_a_revocation_refuses_a_file_with_several_parties(cluster):
    both = b"".join(Path(cluster.issue("service", name), "cert.pem").read_bytes() for name in ("one", "two"))
    result = cluster.kho("cert", "revoke", write("both.pem", both), expect=None)
    assert result.code != 0 and "put each into a file of its own" in result.text, result
    assert len(cluster.kho("cert", "revoke", cluster.ca + "/service/one", "--json").json()["revoked"]) == 1


# --- Configuration files -----------------------------------------------------------------------------

def node_configuration(content):
    """Returns what `kho-node check` says about a configuration file."""
    result = run(NODE, "check", "data", "--config-only", "--config", write("node.conf", content), "--json", expect=None)
    return next(row for row in result.json()["checks"] if row["name"] == "configuration")


@pytest.mark.parametrize("content, phrase", [
    (b"memory = 1G\n\nmemory = 2G\n", "line 3: 'memory' has another value in line 1"),
    (b"insecure = no\ninsecure = yes\n", "line 2: 'insecure' has another value in line 1"),
    (b"[node] memory = 1\n", "line 1: text follows the name of the section"),
    (b"# A comment.\rmemory = 1G\n", "line 1: the line has a carriage return inside it"),
    (b"memory = 1G\0memory = 1\n", "line 1: this is not a line of text"),
    (b"machine =\xc2\xa0hanoi-1\n", "line 1: machine: the value has a no-break space"),
    (b"machine = rack #1\n", "line 1: machine: '#' or ';' may begin a comment"),
    (b"key-command = fetch-key ; decrypt\n", "line 1: key-command: ' ;' may begin a comment or another command"),
    (b"memory = 1.024M\n", "line 1: memory: '1.024M' could have a decimal point or a point between thousands")])
def test_an_unclear_part_of_a_configuration_file_is_refused(content, phrase):
    row = node_configuration(content)
    assert row["result"] == "failure" and phrase in row["message"], row


def test_redundant_lines_cause_no_warning():
    assert node_configuration(MARK + b"[node] ; mine\r\nmemory = 1G\r\r\nmemory = 1G")["result"] == "ok"


def test_comments_and_quotes_are_no_part_of_a_machines_name():
    values = "hanoi-1 # disk 1", "hanoi-1\t; disk 2", '"hanoi-1" #3'
    nodes = [Node(name, "--config", path(write(name + ".conf", b"machine = %s\n" % value.encode()))).start()
             for name, value in zip("abc", values)]
    seeds = ["127.0.0.1:%d" % node.port for node in nodes]
    run(KHO, "cluster", "init", *seeds, "--replicas", "1", "--partitions", "16", "--out", "map")
    assert run(KHO, "status", "--json", "--cluster", seeds[0], expect=None).json()["machines"] == 1


@pytest.mark.parametrize("content, phrase", [
    (b"cluster = 127.0.0.1:1\ncluster = 127.0.0.1:2\n", "line 2: 'cluster' has another value in line 1"),
    (b"cluster = 127.0.0.1:1\ndir = trial\n", "line 2: dir contradicts the file's 'cluster'"),
    (b"cluster = 127.0.0.1:1 ; 127.0.0.1:2\n", "line 1: cluster: '#' or ';' may begin a comment"),
    (b"actor = Lan ; case 12\n", "line 1: actor: '#' or ';' may begin a comment"),
    (b"cluster = 127.0.0.1:1\ndeadline = 1.500s\n", "line 2: deadline: '1.500s' could have a decimal point"),
    (b"name\x1b[2J\xc2\x9b = 1\n", "line 1: unknown option 'name?[2J??'")])
def test_a_command_refuses_a_setting_that_it_could_misread(content, phrase):
    result = run(KHO, "cluster", "map", environment={"KHO_CONFIG": path(write("kho.conf", content))}, expect=USAGE)
    assert phrase in result.text


def test_a_line_may_name_many_nodes(cluster):
    seeds = ",".join([cluster.seeds()] * 6)
    write("kho.conf", b"cluster = %s # the main site\ncerts = %s\n" % (seeds.encode(), cluster.admin.encode()))
    assert len(seeds) > 200
    run(KHO, "cluster", "map", environment={"KHO_CONFIG": path("kho.conf")})


def test_a_job_refuses_the_settings_without_an_effect():
    for line, phrase in ((b"dir = trial", "line 2: dir contradicts the file's 'cluster'"),
                         (b"https-cert = web.pem", "line 2: 'https-cert' has no effect without")):
        write("job.conf", b"cluster = 127.0.0.1:1\n" + line)
        refused("job.conf, " + phrase, AGENT, "backup", "backup", "--config", "job.conf")


def test_an_endless_line_is_refused_at_once(cluster):
    phrase = "/dev/zero, line 1: the line exceeds the limit of 64 KiB"
    refused(phrase, AGENT, "repair", "--config", "/dev/zero")
    refused(phrase, KHO, *NOWHERE, "erase", "people", "--receipt", "r", "--keys-from", "/dev/zero")
    assert phrase in cluster.kho("policy", "apply", "/dev/zero", expect=USAGE).text


def test_a_large_policy_is_read_to_its_end(cluster):
    lines = b"".join(b"limit = s%d ops=1 bytes=0 # a comment\r" % (n % 50000) for n in range(50001))
    result = cluster.kho("policy", "apply", write("large.conf", b"[cluster]\r" + lines + b"[end]"), expect=USAGE)
    assert "line 50002: this repeats line 2" in result.text
    write("large.conf", b"".join(b"[collection c%d]\n" % n for n in range(3000)))
    assert "line 2049: the file exceeds the limit" in cluster.kho("policy", "apply", "large.conf", expect=USAGE).text


def test_advised_commands_work_for_names_that_begin_with_a_dash(cluster):
    def follow(result, pattern):
        cluster.kho(*shlex.split(re.search(pattern, result.text)[1]), expect=None)
        return re.search(pattern, result.text)[1]

    missing = cluster.kho("import", "--", "-old", write("rows.csv", b"id,name\n1,An\n"), expect=7)
    assert follow(missing, r"run 'kho (.*)'") == "collection create -- -old"
    cluster.kho("put", "--", "-old", "1", "An")
    assert follow(cluster.kho("collection", "drop", "--yes", "--", "-old"), r"'kho (.*)' brings") == "collection undrop -- -old"
    assert cluster.kho("get", "--", "-old", "1").out == b"An"
    assert "kho receipt advance ./-done" in cluster.kho("erase", "--receipt", "-done", "--", "-old", "1").text

    denied = cluster.kho("get", "--certs", cluster.issue("service", "dash"), "--", "-old", "1", expect=None)
    assert "'kho grant add --purpose PURPOSE --until DATE -- dash -old read'" in denied.text

    unknown = cluster.kho("limit", "set", "--ops", "5", "--", "-typo")
    assert follow(unknown, r"wrong limit with 'kho (.*)'") == "limit set --ops 0 --bytes 0 -- -typo"
    run(KHO, "cert", "issue", "--ca", cluster.ca, "--", "auditor", "-main")
    unlisted = cluster.kho("audit", "collect", "dashed", "--certs", cluster.ca + "/auditor/-main", expect=None)
    assert follow(unlisted, r"'kho (auditor add .*)'") == "auditor add -- -main"


def test_advised_commands_work_for_a_node_whose_name_begins_with_a_dash(clusters):
    single, node = clusters.loopback("a", secure=False), clusters.member("dashed", secure=False)
    node.start()
    single.kho("node", "add", "--", "-b", node.address)
    refusal = single.kho("node", "add", "--weight", "2", "--", "-b", node.address, expect=None)
    advice = re.search(r"'kho (node set-weight .*)'", refusal.text)
    assert advice[1] == "node set-weight -- -b 2"
    single.kho(*advice[1].split())


def test_the_dir_of_a_job_overrides_the_cluster_of_its_file():
    write("job.conf", b"cluster = 127.0.0.1:1\n")
    refused("trial holds no local cluster", AGENT, "repair", "--config", "job.conf", "--dir", "trial")


# --- Keys --------------------------------------------------------------------------------------------

def test_an_erasure_covers_every_key_of_a_list_from_a_spreadsheet(cluster):
    cluster.kho("import", "listed", "-", "--format", "jsonl", "--create", "--literal",
                stdin=b"".join(b'{"id":"00%d"}\n' % n for n in range(1, 8)) + b'{"id":"' + MARK + b'007"}\n')
    erase = "erase", "listed", "--receipt", "receipts", "--keys-from"
    cluster.kho(*erase, write("keys.csv", MARK + b"001\r\n002\r\n\r\n \r\n" + MARK + b"003\r\r\n"))
    cluster.kho(*erase, write("keys.csv", b"004\r005"))
    assert keys(cluster, "listed") == ["%EF%BB%BF007", "006", "007"]

    cluster.kho(*erase, "-", "--escaped", stdin=b"%EF%BB%BF007\n")
    assert keys(cluster, "listed") == ["006", "007"]


def test_the_guide_finds_the_wrong_keys_in_the_receipts(cluster):
    wrong = ["%EF%BB%BF001", '"002"', "003 ", " 004", "005\u200b", "006,Lan", "007%09Lan", "m%FCller",
             "010 (old)"]
    cluster.kho("collection", "create", "checked")
    cluster.kho("erase", "checked", "--receipt", "checked", "--keys-from", "-", "--escaped", "--accept-absent",
                stdin="\n".join(["008", "009/name", *wrong]).encode())

    command = blocks("erasure.md", "Check past erasures")[0]
    command = command.replace("kho receipt verify receipts --ca pki", shlex.join(
        [KHO, "receipt", "verify", "checked", "--ca", cluster.ca]))
    found = run("bash", "-c", command).out.decode().splitlines()
    assert sorted(line.removeprefix("  key:      ") for line in found) == sorted(wrong)


@pytest.mark.parametrize("line, phrase", [
    (b'"002"', "begins with a quote"), (b"002 ", "begins or ends with a space"),
    (b"002\xc2\xa0", "begins or ends with a space"), (b"002;Lan", "seems to have several columns"),
    ("002\u200b".encode(), "may be invisible"), ("\u202f002".encode(), "begins or ends with a space"),
    ("\u201c002\u201d".encode(), "begins with a quote"), (b"'002", "an apostrophe"),
    ("\u2018002".encode(), "an apostrophe"), ("\u00ab002\u00bb".encode(), "begins with a quote"),
    (b'="002"', "begins with a quote"), ("002\u00ad".encode(), "may be invisible"),
    (b"12\r34", "has a carriage return inside it"), (b"002,Lan", "several columns"), (b"002|Lan", "several columns"),
    (b"002 Lan", "several columns"), ("002\u00a0Lan".encode(), "several columns"),
    (b'{"id":"002"}', "seems to be JSON"), (b'["002"]', "seems to be JSON"),
    (b"1.00109E+11", "a spreadsheet has rounded"), ("Le\u0302".encode(), "NFC"), (b"k" * 1025, "at most 1024 bytes"),
    (b"002\tLan", "has a tab"), (b"L\xea", "not UTF-8"), ("002".encode("utf-16-le"), "save the file as UTF-8")])
def test_a_list_with_more_than_keys_is_refused(line, phrase):
    write("keys.txt", b"001\n" + line + b"\n")
    for command in ("erase", "people", "--receipt", "receipts"), ("restore", "backup", "people"):
        result = run(KHO, *NOWHERE, *command, "--keys-from", "keys.txt", expect=USAGE)
        assert "keys.txt, line 2" in result.text and phrase in result.text, result


@pytest.mark.parametrize("words, name", [
    (("hold", "release", "case", "", "--yes"), "COLLECTION"), (("hold", "ls", ""), "CASE"),
    (("cluster", "fence", "people", ""), "COLLECTION"), (("restore", "backup", ""), "COLLECTION"),
    (("backup", "create", ""), "DIR"), (("node", "rm", "d", "e", ""), "NAME")])
def test_an_empty_argument_is_refused(words, name):
    refused("the argument %s is empty" % name, KHO, *NOWHERE, *words)


def test_an_argument_with_the_invisible_characters_of_a_file_is_refused():
    for key, shown in ("\ufeff001", "%EF%BB%BF001"), ("001\r", "001%0D"):
        refused("the key %s has a byte order mark or a carriage return" % shown,
                KHO, *NOWHERE, "erase", "people", key, "--receipt", "r")


def test_a_uuid_names_the_same_records_in_a_restore_and_a_listing(cluster):
    saved = [("text", UUID, "--literal", ()), ("text", UUID + "/name", "--literal", ("--group",)),
             ("binary", UUID, "--escaped", ()), ("binary", UUID_BYTES + "/name", "--escaped", ("--group",)),
             ("scans", UUID, "--literal", ())]
    for name in "text", "binary", "both":
        cluster.kho("collection", "create", name, "--separator", "/")
    cluster.kho("collection", "create", "scans", "--objects")
    for collection, key, form, _ in saved:
        cluster.kho("put", collection, key, "good", form)
    for form in "--literal", "--escaped":
        cluster.kho("put", "both", UUID, "good", form)
    cluster.kho("backup", "create", "backup", "text", "binary", "both", "scans", "--unencrypted")

    for collection, key, form, selection in saved:
        cluster.kho("put", collection, key, "bad", form)
        cluster.kho("restore", "backup", collection, UUID, *selection, "--yes")
        assert cluster.kho("get", collection, key, form).out == b"good"
    assert [len(keys(cluster, name, "--group", UUID)) for name in ("text", "binary")] == [2, 2]

    assert "names two records" in cluster.kho("restore", "backup", "both", UUID, "--yes", expect=USAGE).text
    absent = cluster.kho("restore", "backup", "text", UUID.replace("3f", "00"), "--yes", "--json", expect=1).json()
    assert [key["action"] for key in absent["keys"]] == ["absent"]


# --- Times -------------------------------------------------------------------------------------------

def test_a_plan_shows_each_time_in_the_local_zone_and_with_its_age(cluster):
    cluster.kho("collection", "create", "timed")
    cluster.kho("put", "timed", "lan", "good")
    cluster.kho("backup", "create", "backup", "timed", "--unencrypted")
    cluster.kho("put", "timed", "lan", "bad")

    # The machine's date is always one day behind that of the given time, whose own day must not end meanwhile.
    time.sleep(1.1 if (time.time() + 12 * 3600) % 86400 < 86400 - 30 else 31)
    now = int(time.time())
    given = time.strftime("%H:%M:%S +12:00", time.gmtime(now + 12 * 3600))
    shown = time.strftime("%Y-%m-%d %H:%M:%S -12:00", time.gmtime(now - 12 * 3600))

    for command in (("restore", "--at", given, "--take-over"), ("restore", "lan", "--at", given),
                    ("undo", "--since", given, "--until", given)):
        time.sleep(1 if command[0] == "undo" else 0)  # The second of --until must have passed.
        plan = run(KHO, "--dir", cluster.dir, command[0], "backup", "timed", *command[1:], "--plan",
                   environment={"TZ": "UTC+12"}).out.decode()
        assert re.search(re.escape(shown) + r" \(\d+ seconds? ago\)", plan), plan
        assert not re.search(r"\d\d:\d\d:\d\d(?!(\.\d+)? -12:00 \(\d+ \w+ (ago|from now)\))", plan), plan


# --- Imports and exports -----------------------------------------------------------------------------

def values(cluster, collection):
    changes = map(json.loads, cluster.kho("feed", collection).out.splitlines())
    return {change["key"]: change["value"] for change in changes}


@pytest.mark.parametrize("format", ["json", "jsonl"])
def test_an_import_gives_the_records_of_an_export_the_keys_that_it_names(cluster, format):
    rows = {"t1": '{"code":"t1","citizen":"c1"}', "t2": '{"id":"t2","code":"t2","citizen":"c2"}'}
    old, new, file = format + "-old", format + "-new", "export." + format
    cluster.kho("import", old, "-", "--format", "jsonl", "--key", "code", "--create", stdin="\n".join(rows.values()).encode())
    assert "1 value was written as" in cluster.kho("export", old, file).text

    cluster.kho("import", new, file, "--key", "{citizen}/{code}", "--create")
    assert values(cluster, new) == {"c1/t1": rows["t1"], "c2/t2": rows["t2"]}
    assert "omit --key to keep the exported keys" in run(KHO, "import", new, file, "--key", "id", "--plan", expect=6).text


def test_an_import_reports_the_rows_that_stray_quotes_have_joined():
    names = {100: '"Sao Mai', 900: 'pipe 5"'}
    rows = "".join("k%d,%s,x\n" % (n, names.get(n, "name")) for n in range(1, 1001))
    for options in (), ("--accept-ragged",):
        result = run(KHO, "import", "c", write("in.csv", ("id,name,note\n" + rows).encode()), "--plan", *options, expect=6)
        assert "in.csv:101: quotes join several complete rows" in result.text
    assert run(KHO, "import", "c", "in.csv", "--plan", "--no-quotes", "--json").json()["records"] == 1000
    assert run(KHO, "import", "c", "in.csv", "--plan", "--accept-multiline", "--json").json()["records"] == 200


@pytest.mark.parametrize("source", ("in.csv", "-"))
def test_a_pipe_and_a_file_treat_repeated_keys_alike(cluster, source):
    """The rate limits a batch to 20 records, so that the rows of `far` and `kept` are in different batches."""
    rows = ["far,old", "kept,old", "near,old", "near,new", *("r%d,x" % n for n in range(60)), "far,new", "kept,new"]
    content = "\n".join(["id,v", *rows, ""]).encode()
    write("in.csv", content)

    def outcome(name, *options, expect=0):
        name += source.strip(".csv")
        cluster.kho("import", name, "-", "--format", "csv", "--create", stdin=b"id,v\nkept,old\n")
        cluster.kho("import", name, source, "--format", "csv", "--accept-duplicates", "--rate", "1000", *options,
                    stdin=content, expect=expect)
        stored = values(cluster, name)
        return [stored[key] for key in ("near", "far", "kept")]

    assert outcome("absent", "--if-absent", expect=6 if source == "-" else 0) == ["near,new", "far,new", "kept,old"]
    assert outcome("replaced", "--yes") == ["near,new", "far,new", "kept,new"]
    assert outcome("stopped", expect=USAGE)[2] == "kept,old"


def test_a_piped_import_that_ended_between_the_rows_of_a_key_says_how_to_continue(cluster):
    command = "import", "resumed", "-", "--format", "csv", "--create", "--accept-duplicates"
    cluster.kho(*command, stdin=b"id,v\nk,A\n")
    whole = b"id,v\nk,A\nk,B\n"

    stopped = cluster.kho(*command, stdin=whole, expect=USAGE).text
    assert "may have stored an earlier row" in stopped and "add --yes" in stopped and "--if-absent" not in stopped
    for rate in (), ("--rate", "99"):  # The rate gives each row a batch of its own.
        kept = cluster.kho(*command, "--if-absent", *rate, "--json", stdin=whole + b"k,C\n", expect=6)
        assert "-:4: --if-absent has kept an earlier row" in kept.text and kept.json()["kept_earlier"] == 1
        for rows in whole + b"k,A\n", b"id,v\nk,B\nk,C\n":
            assert "warning" not in cluster.kho(*command, "--if-absent", *rate, stdin=rows).text
    assert values(cluster, "resumed") == {"k": "k,A"}

    cluster.kho(*command, "--yes", stdin=whole)
    assert values(cluster, "resumed") == {"k": "k,B"}
    assert "warning" not in cluster.kho(*command, "--if-absent", stdin=whole).text


def start_import(cluster, collection, header, row):
    """Returns a piped import that has stored one row, and waits for more. Without a digit, it might be a header."""
    running = cluster.kho_background("import", collection, "-", "--format", "csv")
    running.process.stdin.write(b"%s\n%s\n" % (header, row))
    running.process.stdin.flush()
    wait_for("the row", lambda: row.decode() in values(cluster, collection).values())
    return running


def test_imports_that_end_together_record_that_their_layouts_differ(cluster):
    cluster.kho("collection", "create", "together")
    imports = [start_import(cluster, "together", *rows) for rows in ((b"id,a,b", b"k1,x,y"), (b"id,a", b"l1,x"))]
    for running in imports:
        running.process.stdin.close()
        running.process.stdin = None
    assert ["another header" in running.wait(stdin=None).text for running in imports].count(True) == 1

    assert "different columns" in cluster.kho("export", "together", "out.csv", expect=USAGE).text


def test_a_killed_import_has_recorded_its_columns(cluster):
    cluster.kho("import", "killed", "-", "--format", "csv", "--create", stdin=b"id,a,b\nk,x,y\n")
    running = start_import(cluster, "killed", b"id,b,a", b"l1,y,x")
    running.process.kill()
    running.process.communicate()
    assert "different columns" in cluster.kho("export", "killed", "killed.csv", expect=USAGE).text


def test_an_import_stops_if_its_name_passes_to_another_collection(cluster):
    cluster.kho("collection", "create", "passed")
    running = start_import(cluster, "passed", b"id,v", b"first1,x")
    cluster.kho("collection", "rename", "passed", "passed-2026")
    cluster.kho("collection", "create", "passed", "--copy-of", "passed-2026")

    rest = b"".join(b"k%d,x\n" % n for n in range(3))
    assert "dropped or renamed" in running.wait(stdin=rest, expect=6).text
    assert keys(cluster, "passed") == []


def test_an_import_that_keeps_every_record_keeps_the_header(cluster):
    command = "import", "headed", "-", "--format", "csv", "--create", "--if-absent"
    cluster.kho(*command, stdin=b"id,name\nk,An\n")
    cluster.kho(*command, stdin=b"id,province\nk,Hue\n")
    assert cluster.kho("export", "headed", "-", "--format", "csv").out == b"id,name\nk,An\n"


def test_an_export_through_a_dangling_link_is_private_and_says_how_to_import_it_compressed(cluster):
    cluster.kho("import", "linked", "-", "--format", "csv", "--create", stdin=b"id,name\nk,An\n")
    run(KHO, "key", "add", "keys")
    os.symlink("target", path("link.csv"))
    cluster.kho("export", "linked", "link.csv", "--key-file", "keys")
    assert os.stat(path("target")).st_mode & 0o777 == 0o600

    packed = write("packed.csv.gz", gzip.compress(Path(path("target")).read_bytes()))
    assert "unpack it with gunzip" in run(KHO, "import", "linked", packed, "--plan", expect=6).text


def test_an_export_has_the_stanzas_of_every_earlier_import(cluster):
    for content, *options in (b"Source: a\n", "--key", "Source"), (b"Package: b\n",):
        cluster.kho("import", "stanzas", "-", "--format", "deb822", "--create", *options, stdin=content)
    counts = cluster.kho("export", "stanzas", "out.deb822", "--json", expect=8).json()
    assert (counts["records"], counts["invalid"], counts["other_keys"]) == (2, 0, 1)
    assert b"Source: a\n" in Path(path("out.deb822")).read_bytes()
