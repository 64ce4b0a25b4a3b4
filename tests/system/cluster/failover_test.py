"""A mirror carries the policy, the holds and the erasures, and the runbook's commands fail over to it
and back. Both clusters have one CA, and the services keep their certificates."""

import itertools
import os
import re
import shlex
import time

import pytest

from clusters import issue
from copies import collections, confined, promote, records, refused
from decoder import Decoder
from guide import blocks
from harness import AGENT, BIN, PROBE, Program, path, say, wait_for
from members import free_ports
from preloading import clock_ahead

# A value other than the default for each option of `kho collection create` that is a setting. A flag
# has None.
SETTINGS = {"objects": None, "replicas": "2", "separator": "/", "retention": "5y", "expiry": "on", "keep-deletes": "9d",
            "quota": "20G", "audit": "off", "compression": "zstd"}
FAIL_OVER = "--accept-grants", "--yes"


def site(clusters, names, **options):
    """Returns a cluster without collections."""
    cluster = clusters.of([clusters.member(name, "127.0.0.1:%d" % port, options=("--erasure-period", "1s"), **options)
                           for name, port in zip(names, free_ports(3))], "first")
    cluster.kho("collection", "drop", "first", "--permanent", "--yes")
    cluster.kho(*PROBE, expect=None)  # This creates kho.health.
    return cluster


@pytest.fixture
def certs(main):
    return {name: issue("service", name) for name in ("mirror", "registry", "tax", "customs", "police", "dpo")}


@pytest.fixture
def main(clusters, request):
    main = site(clusters, "abc", **({"environment": clock_ahead(days=0)} if getattr(request, "param", None) == "clock" else {}))
    for name in "people", "orders":
        main.kho("collection", "create", name, "--separator", "/")
        main.kho("grant", "add", "mirror", name, "list", "--purpose", "mirror", "--until", "1y")
        main.grant("registry", name, "list,write")
    main.grant("mirror", "kho.health", "write")
    for service in "tax", "customs", "police":
        main.grant(service, "people", "read")
    main.grant("dpo", "people", "erase")
    for number in range(1, 7):
        main.kho("put", "people", "%d/name" % number, "marker-%d" % number)
    return main


@pytest.fixture
def spare(clusters):
    return site(clusters, "def")


def as_mirror(source, target, certs):
    return ("--cluster", source.cluster, "--certs", certs["mirror"], "--to", target.cluster,
            "--to-certs", os.environ["KHO_CERTS"])


def mirror_once(source, target, certs, *options):
    source.kho("mirror", "sync", *as_mirror(source, target, certs), *options)


def take_over(source, target, certs):
    """Replaces the target's collections, which must be fenced unless they are copies."""
    if any(row["state"] == "live" for name, row in collections(target).items() if not name.startswith("kho.")):
        target.kho("cluster", "fence", "--yes")
    mirror_once(source, target, certs, "--take-over")


def policy(cluster):
    return [line for line in cluster.kho("policy", "export").out.decode().splitlines()
            if line and not line.startswith("#")]


def holds(cluster):
    return sorted(re.findall(r"^\[hold (?:kho\.hold\.)?([^.\]]+)", "\n".join(policy(cluster)), re.M))


def code_of(cluster, certs, *args):
    """Returns "OK", or the code of the command's error."""
    result = cluster.kho(*args, "--certs", certs, "--json", expect=None)
    return "OK" if result.code == 0 else re.findall(r'"(?:code|status)": ?"(\w+)"', result.text)[-1]


def on_disk(cluster):
    """Returns the values in the nodes' files, or None if a recompaction has changed the files meanwhile."""
    try:
        return {value.decode() for node in cluster
                for value in Decoder(node.data, node.key_file).search(re.compile(rb"marker-\d"))}
    except (AssertionError, FileNotFoundError):
        return None


def erase(cluster, certs, group):
    cluster.kho("erase", "people", group, "--group", "--receipt", "receipts-" + group, "--certs", certs["dpo"])


def create_relative(cluster, name):
    """Creates an empty copy of people, which the mirror may read."""
    cluster.kho("collection", "create", name, "--copy-of", "people")
    cluster.kho("grant", "add", "mirror", name, "list", "--purpose", "mirror", "--until", "1y")


class Runbook:
    """Runs the runbook's commands at a terminal, and confirms. It stands in for systemd, and gives each
    mirror a new key that the main site has revoked."""

    def __init__(self, main, spare, certs):
        self.agent_args, self.agent = ("mirror", *as_mirror(main, spare, certs)), None
        self.main, self.renewals = main, itertools.count()
        self.environment = {"PATH": BIN + os.pathsep + os.environ["PATH"], "MAIN": main.cluster,
                            "SPARE": spare.cluster}

    def run(self, command):
        if command == "systemctl enable --now kho-agent@mirror":
            key = issue("admin", "mirror-%d" % next(self.renewals))
            self.main.kho("cert", "revoke", key)
            self.agent = Program(AGENT, *self.agent_args[:-1], key)
            return ""
        if command == "systemctl disable --now kho-agent@mirror":
            return self.agent.stop().text
        return Program("script", "-qec", command, os.devnull, environment=self.environment).wait(
            stdin=b"y\n", within=120).text

    @staticmethod
    def commands(heading):
        commands = "".join(blocks("runbook.md", heading)).splitlines()
        assert len(commands) <= 6, "%s takes at most six commands" % heading
        return commands


def test_the_runbook_fails_over_and_back(main, spare, certs):
    def check_services(cluster, tag, codes):
        for name in "people", "orders":
            cluster.kho("put", name, tag + "/name", tag, "--certs", certs["registry"])
        assert {service: code_of(cluster, certs[service], "get", "people", "6/name") for service in codes} == codes

    runbook = Runbook(main, spare, certs)
    runbook.run("systemctl enable --now kho-agent@mirror")
    wait_for("the copy", lambda: records(spare, "people") == records(main, "people"), 60)

    say("a hold, an erasure and a revocation in the main site, which is then lost")
    main.kho("hold", "add", "case-main", "people", "1/name")
    erase(main, certs, "2")
    main.kho("cert", "revoke", certs["tax"])
    main.kho("put", "orders", "last", "mirrored")
    wait_for("the changes", lambda: "last" in (records(spare, "orders") or ()) and holds(spare) == ["case-main"]
             and "2/name" not in records(spare, "people") and
             code_of(spare, certs["tax"], "get", "people", "6/name") == "ECERTREVOKED", 60)
    fence, stop, _, promotion = runbook.commands("Failing over to the mirror")
    runbook.run(stop)
    main.kho("put", "people", "lost/name", "never mirrored")
    erase(main, certs, "3")
    for node in main:
        node.kill()
    assert "signed by tester" in runbook.run(promotion + " --accept-lost-source")
    check_services(spare, "spare", {"tax": "ECERTREVOKED", "customs": "OK", "police": "OK"})
    assert code_of(spare, certs["dpo"], "erase", "people", "1/name", "--receipt", "x") == "EHELD"

    say("the same in the spare site, and a withdrawn grant")
    spare.kho("hold", "add", "case-spare", "people", "4/name")
    erase(spare, certs, "5")
    spare.kho("cert", "revoke", certs["customs"])
    spare.kho("grant", "rm", "police", "people")

    say("the main site returns, and its mirror cannot overwrite the promoted copies")
    for node in main:
        node.start()
    assert "was promoted" in Program(AGENT, *runbook.agent_args[:-2], *confined(main)).wait(expect=6).text
    runbook.run(fence)
    replace, *switch = runbook.commands("Failing back")
    assert "this key of people: 3/name" in spare.kho("mirror", "sync", "--to", main.cluster, "--take-over", expect=6).text
    erase(spare, certs, "3")
    runbook.run(replace)
    assert code_of(main, certs["registry"], "put", "people", "7/name", "early") == "EDENIED"
    spare.kho("put", "people", "late/name", "late", "--certs", certs["registry"])
    for command in switch:
        runbook.run(command)
    check_services(main, "main", {"tax": "ECERTREVOKED", "customs": "ECERTREVOKED", "police": "EDENIED"})
    expected = {key + "/name" for key in ("1", "4", "6", "spare", "late", "main")}
    for cluster in main, spare:
        wait_for("the records", lambda: set(records(cluster, "people")) == expected)
        assert holds(cluster) == ["case-main", "case-spare"]
        wait_for("the recompactions", lambda: on_disk(cluster) == {"marker-1", "marker-4", "marker-6"}, 120)
    assert code_of(main, certs["dpo"], "erase", "people", "4/name", "--receipt", "x") == "EHELD"
    assert code_of(spare, certs["registry"], "put", "people", "7/name", "late") == "EDENIED"

    say("a planned failover loses nothing")
    fence, stop, catch_up, promotion = runbook.commands("Failing over to the mirror")
    runbook.run(stop)
    main.kho("put", "people", "planned/name", "last")
    runbook.run(fence)
    runbook.run(catch_up)
    runbook.run(promotion)
    assert records(spare, "people") == records(main, "people")


def import_people(cluster, name, *keys, **options):
    rows = "".join('{"id": "%s"}\n' % key for key in keys)
    return cluster.kho("import", name, "-", "--format", "jsonl", stdin=rows.encode(), **options)


def user_collections(cluster):
    return {name: row["state"] for name, row in collections(cluster).items() if not name.startswith("kho.")}


@pytest.fixture
def small(clusters):
    """Returns two sites of one node, and the certificate of a mirror that may read `people` in the first."""
    main, spare = site(clusters, "a"), site(clusters, "b")
    main.kho("collection", "create", "people", "--separator", "/")
    main.kho("grant", "add", "mirror", "people", "list", "--purpose", "mirror", "--until", "1y")
    import_people(main, "people", "1/name", "2/name", "3/name")
    return main, spare, {"mirror": issue("service", "mirror")}


@pytest.mark.slow
def test_former_names_and_released_holds_survive_a_failover(small):
    main, spare, certs = small
    main.kho("hold", "add", "case", "people", "1/name")
    main.kho("backup", "create", "backup", "--unencrypted")
    main.kho("hold", "release", "case", "--yes")
    main.kho("restore", "backup", "people", "--as", "trial", "--yes")
    main.kho("collection", "drop", "trial", "--yes")
    main.kho("trash", "empty", "--yes")
    main.kho("collection", "rename", "people", "citizens")
    main.kho("erase", "citizens", "2/name", "--receipt", "receipts")
    fail_over(main, spare, certs)

    for name in "people", "trial":
        refused(spare.kho("collection", "create", name, "--json", expect=6), "ENOTUNIQ", "--copy-of citizens")
    spare.kho("collection", "create", "people", "--copy-of", "citizens")
    import_people(spare, "people", "1/name", "2/name", expect=8)
    assert set(records(spare, "people")) == {"1/name"}

    say("the backup from before the release does not bring the hold back")
    spare.kho("restore", "backup", "people", "--point", "1", "--as", "citizens", "--take-over", "--yes")
    assert (holds(spare), set(records(spare, "citizens"))) == ([], {"1/name", "3/name"})


@pytest.mark.slow
def test_a_mirror_follows_a_source_that_does_not_know_the_past_of_a_name(small):
    """The failover loses the main site's renames, so the spare site uses their names for unrelated records."""
    main, spare, certs = small
    fail_over(main, spare, certs)
    for old, new in ("people", "cars"), ("cars", "boats"), ("boats", "people"):
        main.kho("collection", "rename", old, new)
    spare.kho("collection", "create", "cars")
    import_people(spare, "cars", "1/name", "2/name")
    admin = {"mirror": os.environ["KHO_CERTS"]}
    take_over(spare, main, admin)
    spare.kho("collection", "rename", "cars", "boats")
    mirror_once(spare, main, admin)
    promote(main, spare, "--yes")

    main.kho("erase", "people", "1/name", "--receipt", "receipts")
    main.kho("erase", "boats", "2/name", "--receipt", "receipts")
    assert {name: set(records(main, name)) for name in user_collections(main)} == {
        "people": {"2/name", "3/name"}, "boats": {"1/name"}}


@pytest.mark.slow
def test_a_take_over_replaces_a_namesake_but_no_unrelated_collection(small):
    def sync(*words, **options):
        return main.kho("mirror", "sync", "--to", spare.cluster, "--json", *words, **options)

    main, spare, _ = small
    with open(path("policy"), "w") as file:
        file.write("".join(f"[collection {name}]\nseparator = /\ngrant = dpo purpose=work rights=erase until=2099-01-01\n"
                           for name in ("people", "cars", "boats")) + "[end]\n")
    spare.kho("policy", "apply", "policy", "--yes")
    refused(sync(expect=6), "ECOLLECTIONEXISTS", "--take-over")
    sync("--take-over")
    assert records(spare, "people") == records(main, "people")

    say("a collection that the source has renamed is no namesake")
    main.kho("collection", "create", "drafts")
    import_people(main, "drafts", "1/name", "2/name")
    main.kho("collection", "rename", "drafts", "cars")
    for words in (), ("--take-over",):
        refused(sync(*words, expect=6), "ECOLLECTIONEXISTS", "is unrelated", "rename it in the target")
    spare.kho("collection", "rename", "cars", "local-cars")
    sync()

    say("nor does a rename give the copy the erasures of a dropped collection")
    spare.kho("erase", "boats", "1/name", "--accept-absent", "--receipt", "receipts")
    spare.kho("collection", "drop", "boats", "--permanent", "--yes")
    main.kho("collection", "rename", "cars", "boats")
    refused(sync(expect=6), "ECOLLECTIONEXISTS", "'kho trash forget boats' there")
    spare.kho("trash", "forget", "boats", "--yes")
    sync()
    assert user_collections(spare) == {"people": "mirrored", "boats": "mirrored", "local-cars": "live"}
    assert set(records(spare, "boats")) == {"1/name", "2/name"}

    say("the namesake has passed its grant on")
    promote(spare, main, "--no-rules", "--yes")
    spare.kho("erase", "people", "1/name", "--receipt", "receipts", "--certs", issue("service", "dpo"))
    assert set(records(spare, "people")) == {"2/name", "3/name"}


@pytest.mark.slow
def test_a_failback_gives_its_source_the_erasures_that_the_failover_has_lost(small):
    main, spare, certs = small
    main.kho("erase", "people", "1/name", "--receipt", "receipts")
    mirror_once(main, spare, certs)

    say("a service's certificate suffices for a new copy if the source has all erasures")
    main.kho("backup", "create", "backup", "--unencrypted")
    main.kho("restore", "backup", "people", "--take-over", "--yes")
    fail_over(main, spare, certs)

    say("the spare site has neither the record nor its erasure")
    import_people(main, "people", "lost/name")
    main.kho("erase", "people", "lost/name", "--receipt", "receipts")
    spare.kho("erase", "people", "2/name", "--receipt", "receipts")
    main.kho("cluster", "fence", "--yes")
    refused(spare.kho("mirror", "sync", *as_mirror(spare, main, certs), "--take-over", "--json", expect=6), "EFAILED",
            "run 'kho mirror sync' once with an admin's --certs")
    assert set(records(main, "people")) == {"3/name"}, "the refusal delays no erasure"

    say("the advice is the same if the source has a copy that the mirror may not list")
    spare.kho("collection", "create", "trial", "--copy-of", "people")
    spare.kho("collection", "drop", "trial", "--yes")
    refused(spare.kho("mirror", "sync", *as_mirror(spare, main, certs), "--take-over", "--json", expect=6), "EFAILED",
            "run 'kho mirror sync' once with an admin's --certs")

    take_over(spare, main, {"mirror": os.environ["KHO_CERTS"]})
    assert "lost/name" in import_people(spare, "people", "lost/name", "new/name", expect=8).text
    mirror_once(spare, main, certs)
    assert set(records(spare, "people")) == set(records(main, "people")) == {"3/name", "new/name"}

    promote(main, spare, "--yes")
    take_over(main, spare, certs)
    assert user_collections(spare) == {"people": "mirrored"}


@pytest.mark.slow
@pytest.mark.parametrize("party", [pytest.param("admin", marks=pytest.mark.slow), "service"])
def test_a_failback_brings_back_no_grant_that_either_site_has_withdrawn(main, spare, certs, party):
    """Nothing can tell a new grant from a withdrawn one, so the admin decides."""
    def access(cluster):
        return {name: code_of(cluster, certs[name], "get", "people", "1/name")
                for name in ("registry", "tax", "customs", "police")}

    main.kho("grant", "rm", "police", "people")
    mirror_once(main, spare, certs)
    main.kho("grant", "rm", "tax", "people")
    main.grant("registry", "people", "read")
    promote(spare, main, *FAIL_OVER)
    spare.kho("grant", "rm", "customs", "people")
    spare.grant("police", "people", "read")

    take_over(spare, main, {"mirror": os.environ["KHO_CERTS"]} if party == "admin" else certs)
    text = promote(main, spare, "--yes").text
    assert sorted(re.findall(r"grant to (\w+) on people", text)) == ["police", "registry", "tax"]
    assert access(main) == {"registry": "OK", "tax": "EDENIED", "customs": "EDENIED", "police": "EDENIED"}
    assert code_of(main, certs["registry"], "put", "people", "7/name", "new") == "EDENIED"
    assert code_of(main, certs["registry"], "put", "orders", "7/name", "new") == "OK"

    say("the warning's command adopts exactly the source's grant")
    main.kho(*shlex.split(re.search(r"run: kho (grant add police .*)", text)[1]))
    assert [line for line in policy(main) if "police" in line] == [line for line in policy(spare) if "police" in line]

    say("a grant that an admin has given again survives the next failover")
    take_over(main, spare, certs)
    main.grant("tax", "people", "read")
    mirror_once(main, spare, certs)
    promote(spare, main, *FAIL_OVER)
    assert access(spare) == access(main) and access(spare)["tax"] == "OK"


def readers(cluster, certs, collection="people"):
    """Returns the services that can read the collection."""
    return [name for name in ("customs", "police", "registry", "tax")
            if code_of(cluster, certs[name], "get", collection, "1/name") == "OK"]


@pytest.mark.parametrize("rules", [(), ("--no-rules",)], ids=["rules", "no-rules"])
@pytest.mark.slow
def test_a_take_over_repeats_the_withdrawals_of_the_promoted_site(main, spare, certs, rules):
    """The name keeps its grants, so the outdated ones would give access to the new records."""
    hold = main.kho("hold", "add", "case", "people", "--json").json()["copy"]
    for service in "police", "tax":
        main.grant(service, hold, "read")
    main.kho("grant", "add", "registry", "people", "read", "--purpose", "census", "--until", "2099-01-01")
    main.grant("registry", "people", "list,write", "2099-01-01")
    mirror_once(main, spare, certs)
    promote(spare, main, *FAIL_OVER)
    spare.kho("grant", "rm", "customs", "people")
    spare.kho("grant", "rm", "police", hold)
    spare.grant("registry", "people", "list", "2099-01-01")
    spare.kho("grant", "add", "registry", "people", "read", "--purpose", "census", "--until", "2098-01-01")

    main.kho("cluster", "fence", "--yes")
    text = spare.kho("mirror", "sync", *as_mirror(spare, main, certs), "--take-over", "--json").text
    assert (readers(main, certs), readers(main, certs, hold)) == (["police", "registry", "tax"], ["tax"])
    assert sorted(re.findall(r"grant to (\w+) on (\S+)", text)) == [
        ("customs", "people"), ("police", hold), ("registry", "people"), ("registry", "people")]
    assert "not adopted" not in promote(main, spare, "--yes", *rules).text
    assert (readers(main, certs), readers(main, certs, hold)) == (["police", "registry", "tax"], ["tax"])
    assert code_of(main, certs["registry"], "put", "people", "7/name", "new") == "EDENIED"
    assert [line.split("until=")[1] for line in policy(main) if "census" in line] == ["2098-01-01"]
    take_over(main, spare, certs)  # The mirror's own grants have stayed.


@pytest.mark.slow
def test_a_failback_keeps_what_was_withdrawn_on_the_copy_after_the_take_over(main, spare, certs):
    """Nor does the promotion adopt what the source has given again or widened."""
    mirror_once(main, spare, certs)
    promote(spare, main, *FAIL_OVER)
    take_over(spare, main, certs)
    main.kho("grant", "rm", "tax", "people")
    main.grant("registry", "people", "read")
    spare.grant("registry", "people", "write")
    spare.kho("grant", "rm", "police", "people")
    mirror_once(spare, main, certs)
    assert readers(main, certs) == ["customs", "registry"]
    spare.grant("police", "people", "read")
    spare.grant("customs", "people", "write")
    mirror_once(spare, main, certs)

    text = promote(main, spare, "--yes", "--json").text
    assert readers(main, certs) == ["customs", "registry"]
    assert sorted(re.findall(r"grant to (\w+) on people", text)) == ["customs", "police", "registry", "tax"]
    assert [code_of(main, certs[name], "put", "people", "7/name", "new") for name in ("customs", "registry")] == [
        "EDENIED", "EDENIED"]


@pytest.mark.slow
def test_a_promotion_that_would_lock_out_every_service_is_refused(main, spare, certs):
    mirror_once(main, spare, certs)
    assert not_adopted(promote(spare, main, "--plan", "--json", expect=2)) == EVERY_SERVICE
    assert "adopt all with --accept-grants" in promote(spare, main, "--yes", expect=2).text
    promote(spare, main, *FAIL_OVER, "--no-rules", expect=2)
    assert collections(spare)["people"]["state"] == "mirrored"
    promote(spare, main, *FAIL_OVER)
    assert readers(spare, certs) == ["customs", "police", "registry", "tax"]


def not_adopted(result, collection="people"):
    """Returns the services whose grants on the collection a promotion leaves out."""
    return sorted(re.findall(r"source's grant to (\w+) on %s " % collection, result.text))


def fail_over(main, spare, certs):
    mirror_once(main, spare, certs)
    promote(spare, main, *FAIL_OVER)


def fail_over_and_take_over(main, spare, certs):
    fail_over(main, spare, certs)
    take_over(spare, main, certs)


EVERY_SERVICE = ["customs", "dpo", "mirror", "police", "registry", "tax"]


@pytest.mark.slow
def test_dropping_a_copy_that_has_taken_over_undoes_no_withdrawal(main, spare, certs):
    mirror_once(main, spare, certs)
    main.kho("grant", "rm", "tax", "people")
    promote(spare, main, *FAIL_OVER)
    take_over(spare, main, certs)
    main.kho("grant", "rm", "police", "people")
    for options in [], ["--permanent"], []:
        main.kho("collection", "drop", "people", "--yes", *options)
        mirror_once(spare, main, certs)
    assert not_adopted(promote(main, spare, "--yes", "--json")) == EVERY_SERVICE
    assert readers(main, certs) == []


@pytest.mark.parametrize("main, how", [(None, "permanent"), ("clock", "expired"), (None, "without-grants")],
                         indirect=["main"], ids=["permanent", "expired", "without-grants"])
@pytest.mark.slow
def test_a_new_copy_gets_only_the_grants_that_the_admin_adds(main, spare, certs, how):
    fail_over_and_take_over(main, spare, certs)
    for service in EVERY_SERVICE if how == "without-grants" else ["police"]:
        main.kho("grant", "rm", service, "people")
    main.kho("collection", "drop", "people", "--yes", *["--permanent"] * (how == "permanent"))
    if how == "expired":
        daemon = Program(AGENT, "repair", "--cluster", main.cluster, environment=clock_ahead(days=8))
        wait_for("the empty trash", lambda: main.kho("trash", "ls", "--json").json()["trash"] == [], 60)
        assert "in the trash is over: deleted" in daemon.stop().text
    mirror_once(spare, main, certs, "people")
    main.grant("registry", "people", "list,write")
    spare.grant("visitor", "people", "read")
    spare.kho("mirror", "sync", *as_mirror(spare, main, certs), "people")
    assert not_adopted(promote(main, spare, "--yes", "--json")) == [
        "customs", "dpo", "mirror", "police", "tax", "visitor"]
    assert code_of(main, issue("service", "visitor"), "get", "people", "1/name") == "EDENIED"
    assert readers(main, certs) == ["registry"]


@pytest.mark.slow
def test_an_older_entry_of_the_trash_does_not_stand_in_for_the_copy(main, spare, certs):
    mirror_once(main, spare, certs)
    promote(spare, main, *FAIL_OVER)
    main.kho("collection", "drop", "people", "--yes")
    mirror_once(spare, main, certs, "people")
    promote(main, spare, *FAIL_OVER, "people")
    replaced = "kho.trash.%d" % collections(main)["people"]["id"]
    spare.kho("collection", "create", "next", "--copy-of", "people")
    spare.kho("put", "next", "1/name", "next")
    spare.kho("collection", "rename", "next", "people", "--take-over")
    main.kho("cluster", "fence", "people", "--yes")
    take_over(spare, main, certs)
    main.kho("trash", "empty", replaced, "--yes")
    # Unlike `kho grant rm`, a policy file can withdraw a grant and leave the same one in the trash.
    with open(path("policy"), "w") as file:
        file.write(re.sub(r"(\[collection people\][^[]*)grant = police .*\n", r"\1", "\n".join(policy(main)) + "\n"))
    main.kho("policy", "apply", "policy", "--yes")
    assert readers(main, certs) == ["customs", "registry", "tax"]
    main.kho("collection", "drop", "people", "--permanent", "--yes")
    mirror_once(spare, main, certs)
    assert not_adopted(promote(main, spare, "--yes", "--json")) == EVERY_SERVICE
    assert readers(main, certs) == []


@pytest.mark.parametrize("party, options",
                         [("service", ()), ("service", ("--permanent",)), ("admin", ("--permanent",))],
                         ids=["trash", "permanent", "permanent-as-admin"])
@pytest.mark.slow
def test_dropping_the_outdated_collection_before_a_failback_undoes_no_withdrawal(main, spare, certs, party, options):
    mirror_once(main, spare, certs)
    main.kho("grant", "rm", "tax", "people")
    promote(spare, main, *FAIL_OVER)
    main.kho("collection", "drop", "people", "--yes", *options)
    take_over(spare, main, {"mirror": os.environ["KHO_CERTS"]} if party == "admin" else certs)
    assert not_adopted(promote(main, spare, "--yes", "--json")) == EVERY_SERVICE
    assert readers(main, certs) == []


def fail_over_and_back(main, spare, certs):
    fail_over_and_take_over(main, spare, certs)
    promote(main, spare, "--yes")
    take_over(main, spare, certs)


@pytest.mark.parametrize("party, options, again",
                         [("service", (), False), ("service", (), True), ("admin", ("--permanent",), False)],
                         ids=["trash", "second-failback", "permanent"])
@pytest.mark.slow
def test_a_failback_without_a_take_over_undoes_no_withdrawal(main, spare, certs, party, options, again):
    if again:
        fail_over_and_back(main, spare, certs)
    mirror_once(main, spare, certs)
    main.kho("grant", "rm", "tax", "people")
    promote(spare, main, *FAIL_OVER)
    main.kho("collection", "drop", "people", "--yes", *options)
    mirror_once(spare, main, {"mirror": os.environ["KHO_CERTS"]} if party == "admin" else certs, "people")
    main.grant("registry", "people", "read")
    assert not_adopted(promote(main, spare, "--yes", "--json")) == EVERY_SERVICE
    assert readers(main, certs) == ["registry"]


@pytest.mark.parametrize("party, options", [("service", ()), ("admin", ("--permanent",))], ids=["trash", "permanent"])
@pytest.mark.slow
def test_the_copy_after_a_drill_adopts_every_grant(main, spare, certs, party, options):
    fail_over_and_back(main, spare, certs)
    promote(spare, main, *FAIL_OVER)
    spare.kho("grant", "rm", "tax", "people")
    spare.kho("collection", "drop", "people", "--yes", *options)
    mirror_once(main, spare, {"mirror": os.environ["KHO_CERTS"]} if party == "admin" else certs, "people")
    assert not_adopted(promote(spare, main, *FAIL_OVER, "--json")) == []
    assert readers(spare, certs) == ["customs", "police", "registry", "tax"]


@pytest.mark.slow
def test_a_first_mirror_adopts_every_grant_after_a_trial_restore(main, spare, certs):
    main.kho("backup", "create", "backup", "--unencrypted")
    spare.kho("restore", "backup", "people", "--yes")
    spare.kho("collection", "drop", "people", "--yes")
    main.grant("visitor", "people", "read")
    mirror_once(main, spare, certs)
    assert not_adopted(promote(spare, main, *FAIL_OVER, "--json")) == []
    assert code_of(spare, issue("service", "visitor"), "get", "people", "1/name") == "OK"


def drop_twice(cluster, latest, *options):
    """Leaves two entries of people in the trash. Only the one that was dropped first has the police's grant. The
    `latest` is the "newer" or the "older" collection."""
    first = "kho.trash.%d" % collections(cluster)["people"]["id"]
    cluster.kho("collection", "drop", "people", "--yes")
    cluster.kho("collection", "create", "people", "--separator", "/")
    # Each new grant removes the same one from the trash.
    if latest == "older":
        cluster.grant("police", "people", "read")
        cluster.kho("collection", "drop", "people", "--yes")
        cluster.kho("collection", "undrop", first)
    else:
        cluster.kho("grant", "add", "mirror", "people", "list", "--purpose", "mirror", "--until", "1y")
        for service, rights in {"registry": "list,write", "tax": "read", "customs": "read", "dpo": "erase"}.items():
            cluster.grant(service, "people", rights)
    cluster.kho("collection", "drop", "people", "--yes", *options)


@pytest.mark.parametrize("latest, options", [("newer", ()), ("older", ()), ("newer", ("--permanent",))],
                         ids=["newer", "older", "permanent"])
@pytest.mark.slow
def test_a_failback_takes_no_grant_from_the_targets_trash(main, spare, certs, latest, options):
    fail_over(main, spare, certs)
    drop_twice(main, latest, *options)
    take_over(spare, main, certs)
    assert not_adopted(promote(main, spare, "--yes", "--json")) == EVERY_SERVICE
    assert readers(main, certs) == []


@pytest.mark.slow
def test_a_copy_in_the_trash_follows_the_sources_latest_drop(main, spare, certs):
    fail_over_and_take_over(main, spare, certs)
    drop_twice(spare, "newer")
    mirror_once(spare, main, certs)
    promote(main, spare, "--yes")
    main.kho("collection", "undrop", "people")
    assert readers(main, certs) == ["customs", "registry", "tax"]


@pytest.mark.slow
def test_no_forged_record_makes_a_failback_adopt_a_grant(main, spare, certs):
    """A node brings back an older policy of the source, and empties every other record but the states."""
    fail_over_and_take_over(main, spare, certs)
    forged = {key: main.kho("get", "kho.mirror", key).out if key.startswith("map/") else b"\n"
              for key in records(main, "kho.mirror") if not key.startswith("state/")}
    main.kho("grant", "rm", "tax", "people")
    spare.kho("grant", "rm", "police", "people")
    mirror_once(spare, main, certs)
    commands = "open %s certs=%s\n" % (main.cluster, os.environ["KHO_CERTS"])
    for key, value in forged.items():
        commands += "put %s %s %s\n" % (b"kho.mirror".hex(), key.encode().hex(), value.hex())
    Program(os.path.join(BIN, "conformance_driver")).wait(stdin=commands.encode())
    assert not_adopted(promote(main, spare, "--yes", "--json")) == ["police", "tax"]
    assert readers(main, certs) == ["customs", "registry"]


def cluster_wide(cluster):
    """Returns the auditors, and the services that have a grant on kho.health."""
    text = "\n".join(policy(cluster))
    health = re.search(r"\[collection kho.health\][^[]*", text)[0]
    return sorted(re.findall(r"^auditor = (\w+)", text, re.M)), sorted(re.findall(r"grant = (\w+)", health))


@pytest.mark.slow
def test_a_failback_keeps_no_auditor_or_health_grant_that_either_site_has_removed(main, spare, certs):
    for name in "customs", "police", "tax":
        main.kho("auditor", "add", name)
        main.grant(name, "kho.health", "write")
    fail_over(main, spare, certs)
    assert cluster_wide(spare) == cluster_wide(main)
    for cluster, name in (main, "police"), (spare, "tax"):
        cluster.kho("auditor", "rm", name)
        cluster.kho("grant", "rm", name, "kho.health")
    take_over(spare, main, certs)
    result = promote(main, spare, "--yes", "--json")
    assert cluster_wide(main) == (["customs"], ["customs", "mirror"])
    assert not_adopted(result, "kho.health") == ["police"] and "kho auditor add police" in result.text

    say("a failover keeps the target's own, and names them")
    take_over(main, spare, certs)
    assert re.findall(r"to remove it, run: (.*)", promote(spare, main, *FAIL_OVER).text) == [
        "kho auditor rm police --cluster " + spare.cluster,
        "kho grant rm police kho.health --purpose test --cluster " + spare.cluster]
    assert cluster_wide(spare) == (["customs", "police"], ["customs", "mirror", "police"])


def paste(result, default):
    """Runs the warnings' commands in a shell whose default is another cluster. Returns their first words."""
    commands = re.findall(r", run: (.*)", result.text)
    for command in commands:
        Program("sh", "-c", command, environment={"PATH": BIN + os.pathsep + os.environ["PATH"],
                                                  "KHO_CLUSTER": default.cluster}).wait()
    return sorted(" ".join(command.split()[1:4]) for command in commands)


@pytest.mark.slow
def test_the_commands_of_a_promotion_can_be_pasted_and_reach_the_target(main, spare, certs):
    main.kho("grant", "add", "police", "orders", "read", "--purpose", "ended", "--until", "2s")
    ended = time.time() + 2
    main.kho("auditor", "add", "near")
    spare.kho("auditor", "add", "far")
    fail_over(main, spare, certs)
    spare.kho("auditor", "rm", "near")
    spare.kho("grant", "add", "tax", "orders", "read", "--purpose", "';false;'$HOME", "--until", "1y")
    main.kho("grant", "rm", "police", "orders")
    main.grant("backup", "kho.health", "write")
    take_over(spare, main, certs)
    time.sleep(max(0, ended - time.time()))
    before = policy(spare)
    result = promote(main, spare, "--yes")
    assert cluster_wide(main) == (["near"], ["mirror"]), "the last auditor stays"
    assert paste(result, spare) == ["auditor add far", "auditor rm near", "grant add backup", "grant add tax"]
    assert cluster_wide(main) == (["far"], ["backup", "mirror"]) and policy(spare) == before
    main.kho("ls", "people", "--certs", certs["registry"])
    assert code_of(main, certs["tax"], "get", "orders", "none", "--purpose", "';false;'$HOME") == "ENOTFOUND"

    say("nor can a service put shell words into the command that its denial suggests")
    denial = main.kho("ls", "people", "--certs", certs["tax"], "--purpose", "x;false;", expect=10).text
    assert "'kho grant add tax people list --purpose PURPOSE --until DATE'" in denial


@pytest.mark.parametrize("options", [(), ("--accept-grants",)], ids=["plain", "accepting"])
@pytest.mark.slow
def test_an_active_target_keeps_its_auditors_and_its_jobs_reports(main, spare, certs, options):
    spare.kho("collection", "create", "local")
    spare.kho("auditor", "add", "resident")
    spare.grant("backup", "kho.health", "write")
    spare.grant("mirror", "kho.health", "write", "2090-01-01")
    mirror_once(main, spare, certs)
    spare.grant("tax", "people", "read")
    before = policy(spare)
    result = promote(spare, main, "people", "--yes", *options)
    own = [line for line in before if re.search("resident|backup|mirror purpose=test", line)]
    assert len(own) == 3 and set(own) <= set(policy(spare))
    spare.kho("auditor", "add", "successor")
    assert [words for words in paste(result, main) if " rm " in words] == ["auditor rm resident", "grant rm backup"]
    assert cluster_wide(spare) == (["successor"], ["mirror"])


@pytest.mark.slow
def test_a_new_cluster_adopts_every_grant_in_a_failback(main, spare, certs, clusters):
    mirror_once(main, spare, certs)
    promote(spare, main, *FAIL_OVER)
    rebuilt = site(clusters, "ghi")
    take_over(spare, rebuilt, {"mirror": os.environ["KHO_CERTS"]})
    assert not_adopted(promote(rebuilt, spare, *FAIL_OVER, "--json")) == []
    assert readers(rebuilt, certs) == ["customs", "police", "registry", "tax"]


@pytest.mark.slow
def test_an_undrop_in_the_target_brings_back_no_grant_that_the_source_has_withdrawn(main, spare, certs):
    fail_over_and_take_over(main, spare, certs)
    spare.kho("grant", "rm", "tax", "people")
    spare.grant("registry", "people", "read")
    spare.kho("collection", "drop", "people", "--yes")
    mirror_once(spare, main, certs)
    spare.kho("grant", "rm", "police", "people")
    mirror_once(spare, main, certs)
    promote(main, spare, "--yes")
    main.kho("collection", "undrop", "people")
    assert readers(main, certs) == ["customs", "registry"]
    assert code_of(main, certs["registry"], "put", "people", "7/name", "new") == "EDENIED"


@pytest.mark.slow
def test_a_withdrawal_stays_on_a_hold_that_has_outlived_its_collection(main, spare, certs):
    hold = main.kho("hold", "add", "case", "people", "--json").json()["copy"]
    for service in "police", "tax":
        main.grant(service, hold, "read")
    fail_over_and_take_over(main, spare, certs)
    main.kho("grant", "rm", "police", hold)
    spare.kho("collection", "drop", "people", "--yes")
    mirror_once(spare, main, certs)
    text = promote(main, spare, "--yes", "--json").text
    assert re.findall(r"grant to (\w+) on (\S+)", text) == [("police", hold)]
    assert readers(main, certs, hold) == ["tax"]


@pytest.mark.slow
def test_list_and_write_narrow_each_other_to_read(main, spare, certs):
    main.grant("tax", "people", "list")
    main.grant("police", "people", "list")
    mirror_once(main, spare, certs)
    promote(spare, main, *FAIL_OVER)
    spare.grant("tax", "people", "write")
    main.grant("police", "people", "write")
    take_over(spare, main, certs)
    assert readers(main, certs) == ["customs", "police", "registry", "tax"]
    promote(main, spare, "--yes")
    assert readers(main, certs) == ["customs", "police", "registry", "tax"]
    assert code_of(main, certs["police"], "ls", "people") == "EDENIED"
    assert code_of(main, certs["police"], "put", "people", "7/name", "new") == "EDENIED"


@pytest.mark.slow
def test_the_whole_policy_survives_a_mirror_and_a_promotion(main, spare, certs):
    options = set(re.findall(r"^  --([a-z-]+)", main.kho("help", "collection", "create").text, re.M))
    # A lock needs three replicas. test_no_step_changes_a_locked_record mirrors one.
    assert options - {"if-missing", "copy-of", "yes", "locked-for"} == set(SETTINGS), "SETTINGS has a value for each setting"
    arguments = {name: ("--" + name, value) if value else ("--" + name,) for name, value in SETTINGS.items()}
    main.kho("collection", "create", "early", *sum(arguments.values(), ()))
    fixed = arguments.pop("objects") + arguments.pop("replicas") + arguments.pop("separator")
    main.kho("collection", "create", "late", *fixed)
    for name in "early", "late":
        main.grant("mirror", name, "list")
    mirror_once(main, spare, certs)
    main.kho("collection", "set", "late", *sum(arguments.values(), ()), "--yes")
    main.kho("limit", "set", "tax", "--ops", "500")
    main.kho("auditor", "add", "inspector")
    main.kho("cert", "revoke", certs["police"])
    main.grant("customs", main.kho("hold", "add", "case", "people", "--json").json()["copy"], "read")
    mirror_once(main, spare, certs)
    exported = policy(main)
    for name in SETTINGS:
        assert sum(line.startswith(name + " = ") for line in exported) >= 2, "the export has " + name
    for name in "early", "late":
        assert collections(spare)[name] == {**collections(main)[name], "state": "mirrored",
                                            "id": collections(spare)[name]["id"]}

    promote(spare, main, "--accept-grants", expect=2)
    epoch = spare.kho("cluster", "map", "--json").json()["epoch"]
    result = promote(spare, main, *FAIL_OVER, "--json").json()
    assert result["signer"] == "tester" and len(result["collections"]) == 4
    assert spare.kho("cluster", "map", "--json").json()["epoch"] == epoch + 1, "it is one change"
    assert sorted(policy(spare)) == sorted(exported)


@pytest.mark.slow
def test_a_mirror_never_puts_objects_in_the_place_of_records(main, spare, certs):
    def create(*options):
        main.kho("collection", "create", "files", *options)
        main.grant("mirror", "files", "list")

    create("--objects")
    spare.kho("collection", "create", "files")
    result = main.kho("mirror", "sync", *as_mirror(main, spare, certs), "--take-over", expect=None)
    assert result.code != 0 and "objects cannot replace records" in result.text
    spare.kho("collection", "drop", "files", "--yes")
    mirror_once(main, spare, certs)
    assert collections(spare)["files"]["objects"]

    say("the mirror repeats a drop that it has missed")
    main.kho("collection", "drop", "files", "--yes")
    create()
    main.kho("put", "files", "key", "value")
    mirror_once(main, spare, certs)
    assert not collections(spare)["files"]["objects"] and records(spare, "files") == records(main, "files")


@pytest.mark.slow
def test_a_promotion_leaves_alone_what_the_target_hosts(main, spare, certs):
    spare.kho("collection", "create", "local")
    spare.grant("tax", "local", "write")
    spare.kho("limit", "set", "tax", "--ops", "900")
    spare.kho("limit", "set", "visitor", "--ops", "800")
    spare.kho("auditor", "add", "resident")
    spare.kho("cert", "revoke", certs["police"])
    main.kho("limit", "set", "tax", "--ops", "5")
    main.kho("limit", "set", "customs", "--ops", "700")
    before = policy(spare)
    mirror_once(main, spare, certs)
    promote(spare, main, *FAIL_OVER, "people")
    assert set(before) <= set(policy(spare))
    assert {limit["service"]: limit["operations"] for limit in spare.kho("limit", "ls", "--json").json()["limits"]} == {
        "tax": 900, "visitor": 800, "customs": 700}
    assert {name: row["state"] for name, row in collections(spare).items() if "kho." not in name} == {
        "local": "live", "people": "live", "orders": "mirrored"}
    assert code_of(spare, certs["police"], "get", "people", "1/name") == "ECERTREVOKED"


@pytest.mark.slow
def test_the_copy_keeps_its_grants_until_the_source_withdraws_them(main, spare, certs):
    mirror_once(main, spare, certs)
    assert code_of(spare, certs["tax"], "get", "people", "1/name") == "EDENIED", "no grant is added"
    for service in "tax", "customs":
        spare.grant(service, "people", "read,write")
    assert code_of(spare, certs["tax"], "put", "people", "1/name", "new") == "EDENIED"
    main.kho("collection", "create", "next", "--copy-of", "people")
    main.kho("put", "next", "1/name", "replaced")
    main.kho("collection", "rename", "next", "people", "--take-over")
    main.kho("grant", "rm", "customs", "people")
    mirror_once(main, spare, certs)
    assert spare.kho("get", "people", "1/name", "--certs", certs["tax"]).out == b"replaced"
    assert code_of(spare, certs["customs"], "get", "people", "1/name") == "EDENIED"


@pytest.mark.slow
def test_a_withdrawal_arrives_although_the_previous_signer_is_revoked(main, spare, certs):
    minh = issue("admin", "minh")
    main.kho("limit", "set", "tax", "--ops", "500", "--certs", minh)
    mirror_once(main, spare, certs)
    spare.grant("tax", "people", "read")
    main.kho("cert", "revoke", minh)
    main.kho("grant", "rm", "tax", "people")
    mirror_once(main, spare, certs)
    assert code_of(spare, certs["tax"], "get", "people", "1/name") == "EDENIED"


@pytest.mark.slow
def test_a_withdrawal_reaches_the_copy_of_a_hold(main, spare, certs):
    copy = main.kho("hold", "add", "case", "people", "--json").json()["copy"]
    for service in "police", "tax":
        main.grant(service, copy, "read")
    mirror_once(main, spare, certs)
    for service in "police", "tax":
        spare.grant(service, copy, "read")
    main.kho("grant", "rm", "police", copy)
    mirror_once(main, spare, certs)
    assert [code_of(spare, certs[service], "get", copy, "1/name") for service in ("police", "tax")] == ["EDENIED", "OK"]


@pytest.mark.slow
def test_a_promotion_names_the_collections_that_have_no_copy(main, spare, certs):
    mirror_once(main, spare, certs, "people")
    assert "orders has no complete copy" in promote(spare, main, *FAIL_OVER, "--plan", expect=8).text
    assert "no complete copy" not in promote(spare, main, *FAIL_OVER, "people", "--plan").text


@pytest.mark.slow
def test_the_mirror_follows_a_restore_in_its_source(main, spare, certs):
    main.kho("backup", "create", "backup", "--unencrypted")
    main.kho("hold", "add", "case", "people", "1/name")
    erase(main, certs, "2")
    main.kho("put", "people", "3/name", "wrong")
    mirror_once(main, spare, certs)
    main.kho("restore", "backup", "people", "--take-over", "--yes")
    mirror_once(main, spare, certs)
    assert records(spare, "people") == records(main, "people") and "2/name" not in records(spare, "people")
    promote(spare, main, *FAIL_OVER)
    assert spare.kho("get", "people", "3/name", "--certs", certs["tax"]).out == b"marker-3"
    assert sorted(policy(spare)) == sorted(policy(main)) and holds(spare) == ["case"]


@pytest.mark.slow
def test_nothing_expires_before_the_promotion(main, spare, certs):
    main.kho("collection", "set", "people", "--expiry", "on")
    main.kho("put", "people", "permit", "brief", "--expires", "1s")
    mirror_once(main, spare, certs)
    time.sleep(3)
    spare.kho("expire")
    assert "permit" in records(spare, "people")
    promote(spare, main, *FAIL_OVER)
    spare.kho("expire")
    assert "permit" not in records(spare, "people")


@pytest.mark.slow
def test_holds_follow_releases_and_take_overs_but_the_targets_own_stay(main, spare, certs):
    for case in "released", "emptied":
        main.kho("hold", "add", case, "people", "1/name")
    create_relative(main, "next")
    main.kho("put", "next", "2/name", "evidence")
    main.kho("hold", "add", "moved", "next", "2/name")
    mirror_once(main, spare, certs)
    spare.kho("hold", "add", "own", "people", "3/name")
    assert holds(spare) == ["emptied", "moved", "own", "released"]
    main.kho("hold", "release", "emptied", "--yes")
    main.kho("trash", "empty", "--yes")
    main.kho("hold", "release", "released", "--yes")
    main.kho("collection", "rename", "next", "people", "--take-over")
    mirror_once(main, spare, certs)
    assert holds(spare) == ["moved", "own"]
    promote(spare, main, *FAIL_OVER)
    assert code_of(spare, certs["dpo"], "erase", "people", "2/name", "--receipt", "x") == "EHELD"


@pytest.mark.slow
def test_a_hold_is_mirrored_after_its_collection_was_dropped(main, spare, certs):
    copy = main.kho("hold", "add", "case", "people", "--json").json()["copy"]
    main.kho("collection", "drop", "people", "--yes")
    mirror_once(main, spare, certs)
    assert records(spare, copy) == records(main, copy) and len(records(spare, copy)) == 6
    main.kho("hold", "release", "case", "--yes")
    mirror_once(main, spare, certs)
    assert holds(spare) == []


@pytest.mark.slow
def test_the_ledger_of_a_collection_that_was_never_mirrored_keeps_its_name(main, spare, certs):
    erase(main, certs, "1")
    main.kho("collection", "drop", "people", "--yes")
    mirror_once(main, spare, certs)
    promote(spare, main, *FAIL_OVER)
    spare.kho("collection", "create", "people", "--separator", "/")
    spare.kho("import", "people", "-", "--format", "csv", "--key", "id", stdin=b"id,x\n1/name,a\n2/name,b\n", expect=8)
    assert set(records(spare, "people")) == {"2/name"}


@pytest.mark.slow
def test_a_dropped_copy_returns_as_a_copy(main, spare, certs):
    mirror_once(main, spare, certs)
    spare.kho("collection", "drop", "people", "--yes")
    spare.kho("collection", "undrop", "people")
    assert collections(spare)["people"]["state"] == "mirrored"
    main.kho("put", "people", "7/name", "marker-7")
    mirror_once(main, spare, certs)
    assert records(spare, "people") == records(main, "people")
    spare.kho("collection", "drop", "people", "--yes")
    spare.kho("collection", "undrop", "people", "--as", "beside")
    assert collections(spare)["beside"]["state"] == "live"


@pytest.mark.slow
def test_erasures_reach_a_copy_in_both_sites_and_a_dropped_one_fails_no_mirror(main, spare, certs):
    erase(main, certs, "1")
    main.kho("collection", "create", "next", "--copy-of", "people")
    main.kho("put", "next", "7/name", "marker-7")
    main.kho("collection", "rename", "next", "people", "--take-over")
    main.kho("collection", "undrop", "people", "--as", "people-old")
    mirror_once(main, spare, certs)
    main.kho("grant", "add", "reader", "people-old", "read", "--purpose", "work", "--until", "1y")
    main.kho("mirror", "sync", *as_mirror(main, spare, certs), expect=10)
    main.kho("collection", "drop", "people-old", "--yes")
    mirror_once(main, spare, certs)
    main.kho("collection", "undrop", "people-old")
    main.kho("grant", "add", "mirror", "people-old", "list", "--purpose", "mirror", "--until", "1y")
    mirror_once(main, spare, certs)
    erase(main, certs, "2")
    mirror_once(main, spare, certs)
    for cluster in main, spare:
        assert set(records(cluster, "people-old")) == {"%d/name" % number for number in range(3, 7)}
    erase(main, certs, "3")
    main.kho("grant", "rm", "mirror", "people-old")
    refused(main.kho("mirror", "sync", *as_mirror(main, spare, certs), "--json", expect=10), "EDENIED",
            "drop people-old if it is a temporary copy")
    main.kho("collection", "drop", "people-old", "--yes")
    for _ in range(2):
        mirror_once(main, spare, certs)


@pytest.mark.slow
def test_a_missing_grant_of_the_mirror_is_named(main, spare, certs):
    main.kho("grant", "rm", "mirror", "people")
    refused(main.kho("mirror", "sync", *as_mirror(main, spare, certs), "--json", expect=10), "EDENIED",
            "lacks the right 'list' on the collection 'people'")


@pytest.mark.slow
def test_a_hold_that_the_mirror_cannot_read_is_reported(main, spare, certs):
    main.kho("grant", "rm", "mirror", "people")
    main.grant("mirror", "people", "list")
    mirror_once(main, spare, certs)
    main.kho("hold", "add", "unread", "people")
    refused(main.kho("mirror", "sync", *as_mirror(main, spare, certs), "--json", expect=10), "EDENIED", "purpose")
    assert "was not copied completely" in promote(spare, main, *FAIL_OVER, "--plan", expect=8).text


@pytest.mark.slow
def test_the_mirror_erases_its_copy_and_keeps_later_writes(main, spare, certs):
    mirror_once(main, spare, certs)
    assert len(on_disk(spare)) == 6
    main.kho("del", "people", "1/name")
    mirror_once(main, spare, certs)
    main.kho("erase", "people", "1/name", "2/name", "--receipt", "receipts", "--certs", certs["dpo"])
    erase(main, certs, "3")
    main.kho("put", "people", "2/name", "marker-7")
    mirror_once(main, spare, certs)
    assert records(spare, "people") == records(main, "people")
    wait_for("the recompactions", lambda: on_disk(spare) == {"marker-%d" % number for number in range(4, 8)}, 120)


@pytest.mark.slow
def test_erasures_reach_the_copies_in_the_targets_trash(main, spare, certs):
    create_relative(main, "next")
    main.kho("put", "next", "8/name", "marker-8")
    main.kho("put", "next", "9/name", "marker-9")
    mirror_once(main, spare, certs)
    old = {name: "kho.trash.%d" % collections(spare)[name]["id"] for name in ("people", "next")}
    main.kho("collection", "rename", "next", "people", "--take-over")
    mirror_once(main, spare, certs)
    erase(main, certs, "1")
    erase(main, certs, "8")
    mirror_once(main, spare, certs)
    assert set(records(spare, old["people"])) == {"%d/name" % number for number in range(2, 7)}
    assert set(records(spare, old["next"])) == {"9/name"}

    main.kho("collection", "drop", "people", "--yes")
    mirror_once(main, spare, certs)
    main.kho("erase", "people", "9/name", "2/name", "--receipt", "receipts")
    mirror_once(main, spare, certs)
    wait_for("the recompactions", lambda: on_disk(spare) == {"marker-%d" % number for number in range(3, 7)}, 120)


@pytest.mark.slow
def test_a_forged_policy_is_refused(main, spare, certs):
    mirror_once(main, spare, certs)
    commands = "open %s certs=%s\n" % (spare.cluster, os.environ["KHO_CERTS"])
    for key in records(spare, "kho.mirror"):
        if key.startswith("map/"):
            forged = spare.kho("get", "kho.mirror", key).out.replace(b"customs", b"thieves")
            commands += "put %s %s %s\n" % (b"kho.mirror".hex(), key.encode().hex(), forged.hex())
    Program(os.path.join(BIN, "conformance_driver")).wait(stdin=commands.encode())
    refused(promote(spare, main, *FAIL_OVER, "--json", expect=None), "EUNSIGNED", "no policy")
    assert collections(spare)["people"]["state"] == "mirrored"
