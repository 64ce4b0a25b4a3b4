"""The right `group` lists one group of records or objects, but exports nothing. Crafted requests are in
tests/scenario/security/access_test.c and tests/scenario/privacy/erase_node_test.c."""

import pytest

from gateway import Gateway, error_of
from harness import KHO, run
from raw_objects import connect

pytestmark = pytest.mark.unsanitized

DOSSIER = ["1/a", "1/b/1", "1/b/2", "1/c", "1/hà nội"]


@pytest.fixture
def office(clusters):
    """The service `tax` has the right `group` on records and on objects."""
    office = clusters.local(None)
    office.tax = office.issue("service", "tax")
    for name, *options in ("people",), ("scans", "--objects"):
        office.kho("collection", "create", name, "--separator", "/", *options)
        office.admit(name)
        office.grant("tax", name, "group")
    office.s3 = Gateway(office).s3
    for name in "people", "scans":
        for key in *DOSSIER, "1/deleted", "11/a", "2/a", "/a":
            office.s3.put_object(Bucket=name, Key=key, Body=key.encode() * (100000 if key == "1/c" else 1))
        office.s3.delete_object(Bucket=name, Key="1/deleted")
    return office


def test_service_lists_a_group_and_the_log_shows_a_direct_access(office):
    office.kho("auditor", "add", "inspector")
    tax, registry = (connect(office, certs, "on") for certs in (office.tax, office.service))
    import kho  # connect() has chosen the library.
    assert [record.key.decode() for page in tax.list("people", group="1") for record in page] == DOSSIER
    assert [one.name for one in tax.list_objects("scans", group="1")] == DOSSIER
    for words in ("people",), ("people", "--unordered"), ("people", "--reverse"), ("scans",):
        listing = "ls", *words, "--group", "1", "--json"
        assert office.kho(*listing, "--certs", office.tax).out == office.kho(*listing).out
    assert office.kho("get", "scans", "1/c", "--certs", office.tax).out == b"1/c" * 100000
    for call, name in (tax.list, "people"), (tax.scan, "people"), (tax.list_objects, "scans"):
        with pytest.raises(kho.DeniedError, match="lacks the right 'list'"):
            list(call(name))
    with pytest.raises(kho.DeniedError):
        tax.delete("people", "1/a")
    office.grant(office.SERVICE, "people", "write")
    with pytest.raises(kho.DeniedError, match="lacks the right 'group'"):
        list(registry.list("people", group="1"))

    auditor = "--certs", office.issue("auditor", "inspector")
    office.kho("audit", "collect", "archive", *auditor)
    stranger = "312f0000-0000-4000-8000-000000000000"  # The bytes of this UUID begin with "1/".
    for name in "people", "scans":
        for group, expected in ("1", {"accesses"}), ("11", set()), (stranger, set()):
            found = run(KHO, "audit", "who", "archive", name, group, "--group", "--json", *auditor).json()
            assert {section for section in ("accesses", "bulk", "maintenance") for one in found[section]
                    if one["service"] == "tax" and "listed" in one["actions"]} == expected, found


def test_gateway_lists_a_group_like_one_that_may_list_everything(office):
    def pages(s3, **parameters):
        return [(page.get("Contents", []), page.get("CommonPrefixes", []))
                for page in s3.get_paginator("list_objects_v2").paginate(**parameters)]

    many = ["3/folder/%d" % number for number in range(1100)] + ["3/last"]
    office.kho("import", "people", "-", "--format", "csv", "--key", "key", stdin="\n".join(["key", *many]).encode())
    connect(office).put("people", b"1/\xc0 is not UTF-8", b"")
    tax = Gateway(office, certs=office.tax)
    for bucket in "people", "scans":
        assert [one["Key"] for one in tax.s3.list_objects(Bucket=bucket, Prefix="1/")["Contents"]] == DOSSIER
        for parameters in (dict(Prefix="1/", MaxKeys=2), dict(Prefix="1/", Delimiter="/", MaxKeys=1),
                           dict(Prefix="1/b"), dict(Prefix="1/", StartAfter="1/b/1"), dict(Prefix="1/", StartAfter="2"),
                           dict(Prefix="/"), dict(Prefix="3/"), dict(Prefix="3/", Delimiter="/")):
            assert pages(tax.s3, Bucket=bucket, **parameters) == pages(office.s3, Bucket=bucket, **parameters)
    assert tax.metrics()["kho_s3_key_table_fills_total"] == 0, "the gateway has not tried the feed"
    for prefix in "", "1":
        assert error_of(tax.s3.list_objects_v2, Bucket="scans", Prefix=prefix) == (403, "AccessDenied")
    office.grant("tax", "scans", "read")
    assert error_of(tax.s3.list_objects_v2, Bucket="scans", Prefix="1/") == (403, "AccessDenied")
    for right in "group", "list", "group":  # The first listing after each change must succeed.
        office.grant("tax", "scans", right)
        assert tax.s3.list_objects_v2(Bucket="scans", Prefix="1/")["KeyCount"] == len(DOSSIER)
