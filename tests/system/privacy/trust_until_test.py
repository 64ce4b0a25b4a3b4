"""One restore brings back what the backups had before the theft of an admin's key."""

import shutil
from pathlib import Path

import pytest

from copies import records
from harness import KHO, PROBE, moment, path, run

KEY = "--key-file", "backup.keys"


@pytest.mark.slow
def test_a_restore_ignores_all_that_a_thief_has_done(clusters):
    robbed = clusters.local(None, service=False)
    run(KHO, "key", "add", KEY[1])
    for name in "erased", "aged", "dropped":
        robbed.kho("collection", "create", name)
        for key in "abc":
            robbed.kho("put", name, key, "value")
    robbed.kho("hold", "add", "case", "aged", "a")
    robbed.kho("backup", "create", "backup", *KEY)
    robbed.kho("restore", "backup", "erased", "--as", "copy", *KEY)
    robbed.kho("erase", "erased", "c", "--receipt", "receipts")
    robbed.kho("cert", "revoke", robbed.issue("service", "early"))
    robbed.kho("backup", "create", "backup", *KEY)
    restore = "restore", "copied", *KEY, "--no-rules", "--yes"
    earlier = moment()
    trusting = *restore, "--trust-until", moment()

    robbed.kho("erase", "erased", "a", "b", "--receipt", "receipts")
    robbed.kho("collection", "set", "aged", "--retention", "1s", "--yes")
    robbed.kho("collection", "drop", "dropped", "--permanent", "--yes")
    robbed.kho("hold", "release", "case", "--yes")
    revoked, = robbed.kho("cert", "revoke", robbed.issue("service", "late"), "--json").json()["revoked"]
    robbed.kho("backup", "create", "backup", *KEY)
    shutil.copytree(path("backup"), path("copied"), copy_function=shutil.copyfile)  # This loses the files' times.
    with open(path("copied", "kho.policy.000099.full"), "w") as file:
        file.write("junk")

    assert "new cluster" in robbed.kho(*trusting, expect=2).text
    assert "retention" in robbed.kho(*trusting, "aged", "--take-over", expect=2).text
    fresh = clusters.local(None, "fresh", service=False)
    assert "no backup from before" in fresh.kho(*restore, "--trust-until", "2020-01-01", expect=None).text
    robbed.kho("backup", "create", "plain", "--unencrypted")
    planted = shutil.copy(path("plain", "kho.policy.000001.full"), path("copied"))
    assert "could be forged" in fresh.kho(*trusting, expect=5).text, "anybody can date an unencrypted point"
    shutil.copy(path("backup", "kho.policy.000001.full"), planted)
    assert revoked["fingerprint"][:16] in fresh.kho(*trusting, "--plan").text
    result = fresh.kho(*trusting, "--json").json()
    assert "stolen_key_warning" not in result, "this cluster has another CA"
    assert result["later_revocations"] == [revoked["fingerprint"]]
    assert {one["collection"]: one["later_erasures"] for one in result["collections"] if "later_erasures" in one} == {
        "erased": 2, "copy": 2, "aged": 0, "dropped": 0}
    fresh.kho(*trusting)  # A repetition changes nothing.
    assert "new cluster" in fresh.kho(*restore, "--trust-until", earlier, expect=2).text
    fresh.kho("expire")
    for name, keys in ("erased", "ab"), ("copy", "ab"), ("aged", "abc"), ("dropped", "abc"):
        assert records(fresh, name).keys() == set(keys)
    assert "case" in fresh.kho("hold", "ls").text
    problems = fresh.kho(*PROBE, "--json", expect=None).json()["problems"]
    assert [problem["code"] for problem in problems].count("collection_quarantined") == 4

    shutil.move(path("copied", "kho.policy.000099.full"), path("junk"))
    fresh.kho(*restore, "erased", "--point", "1", "--take-over")
    assert records(fresh, "erased").keys() == set("ab"), "only the earlier erasure applies to later restores"
    robbed.kho(*trusting, "erased", "--take-over")
    assert records(robbed, "erased").keys() == set("ab")


def test_a_restore_under_the_same_ca_says_that_the_stolen_key_works(clusters):
    robbed = clusters.local("people", service=False)
    thief = robbed.issue("admin", "lan")
    robbed.kho("cert", "revoke", robbed.issue("service", "early"))
    run(KHO, "key", "add", KEY[1])
    robbed.kho("backup", "create", "backup", *KEY)
    node = clusters.member("d", certs=robbed.issue("node", "d"))
    node.start()
    run(KHO, "cluster", "init", node.address, "--certs", robbed.admin)

    def fresh(*args, certs=robbed.admin, **options):
        return run(KHO, *args, "--cluster", node.address, "--certs", certs, **options)

    warning, files = "THE STOLEN KEY WORKS HERE", "issued/ROLE.NAME.*.pem"
    restore = "restore", "backup", *KEY, "--trust-until", moment()
    assert warning not in fresh("restore", "backup", *KEY, "--plan").text
    assert "kho cert revoke pki/" + files in fresh(*restore, "--plan").text
    assert warning in fresh(*restore, "--plan", "--no-rules", "--json").json()["stolen_key_warning"]
    assert fresh(*restore, "--yes").text.count(warning) == 1
    fresh("collection", "ls", certs=thief)
    assert warning in fresh(*restore, "--plan").text, "a restored revocation is from before the theft"
    fresh("cert", "revoke", *map(str, Path(robbed.ca).glob(files.replace("ROLE.NAME", "admin.lan"))))
    assert "revoked" in fresh("collection", "ls", certs=thief, expect=None).text
    text = fresh(*restore, "--plan").text
    assert warning not in text and "lists every stolen key" in text
