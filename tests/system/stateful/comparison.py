"""Compares a real cluster and the backup directory with the model."""

import hashlib
import os
import re
import struct
import uuid
from concurrent.futures import ThreadPoolExecutor

from cluster import GROUP_UUID, KEY_UUID, REAL, UPLOAD_KEYS
from harness import check, path
from state import ADMIN, GROUPS, KEYS, OTHER_ADMIN, SERVICES, SHORT_RETENTION, Answer, covers, implied, reaches, related

PROBE = "9/probe"  # a key that never has a record
NUMBERS = {"off": None, SHORT_RETENTION: 1, "5y": 157788000, "1d": 86400, "9d": 9 * 86400, "20G": 20 << 30}


def same(what, found, expected):
    __tracebackhide__ = True
    if isinstance(expected, Answer) and isinstance(found, set):
        check(expected.required <= found, "%s: it lacks %s, and has %s" % (what, expected.required - found, found))
        check(found <= expected.permitted, "%s: it wrongly has %s" % (what, found - expected.permitted))
    else:
        check(found == expected, "%s:\n  the cluster has %s\n  the model has   %s" % (what, found, expected))


def values(collection):
    return {key: record.value for key, record in collection.records.items()}


def compare_names(cluster, site):
    """Returns the model's collection for each name in the cluster. An id must stay with its collection."""
    same("the collections and holds",
         sorted(name.split(".")[2] if name.startswith("kho.hold.") else name
                for name in cluster.names if name.startswith("kho.hold.") or not name.startswith("kho.")),
         sorted([*(one.name for one in site.collections.values()), *site.holds]))

    named = {one.name: one for one in site.collections.values()}
    for name, one in named.items():
        same("the id of '%s'" % name, cluster.names[name], cluster.ids.setdefault((one.dataset, one.identity), cluster.names[name]))

    trash = {cluster.entry_name(entry): entry for entry in site.trash}
    trash |= {"kho.trash.%d" % cluster.ids.setdefault((case, "released"), cluster.ids[case]): hold
              for case, hold in site.released.items()}
    same("the trash", sorted(name for name in cluster.names if name.startswith("kho.trash.")), sorted(trash))

    for case, hold in site.holds.items():
        named[cluster.hold_name(case)], cluster.ids[case] = hold, cluster.names[cluster.hold_name(case)]
    return named | trash


def compare_contents(cluster, named):
    """Compares the records and the grants of all collections, holds and entries of the trash."""
    for name, collection in named.items():
        what = "'%s' (%s)" % (name, collection.dataset)
        same("the records of " + what, sorted(cluster.contents[name].items()), sorted(values(collection).items()))
        same("the grants on " + what,
             sorted((grant["service"], sorted(grant["rights"])) for grant in cluster.map["security"]["grants"]
                    if grant["collection"] == name),
             sorted((service, sorted(rights.split(","))) for service, rights in collection.grants.items()))


def compare_settings(cluster, site):
    found = {row.name: row for row in cluster.client(ADMIN).collections()}
    for collection in site.collections.values():
        row, settings = found[collection.name], collection.settings
        same("the settings of '%s'" % collection.name,
             (row.separator, row.replicas, row.retention, row.quota_bytes, row.keep_deletes or NUMBERS["1d"],
              row.expiry, row.audit, row.compression),
             (b"/" if collection.has_groups else None, len(cluster.nodes),
              *(NUMBERS[settings[word]] for word in ("retention", "quota", "keep-deletes")),
              settings["expiry"] == "on", settings["audit"] == "on", settings["compression"]))


def compare_rights(cluster, service, name, rights, keys, is_erasable):
    """Tries each kind of call. As long as the cluster is right, none of them changes a record."""
    import kho
    # The first call must notice by itself that the client's map is outdated, so its kind varies.
    calls = {"list": ({"list"}, lambda client: list((client.scan if service == "tax" else client.list)(name)))}
    if not is_erasable or rights & {"write", "erase"}:
        calls["delete"] = {"write", "erase"}, lambda client: client.delete(name, PROBE, if_version=kho.Version(1, 1))
    if keys or not (is_erasable or "erase" in rights):  # An eraser may learn that a key has no record.
        calls["get"] = {"read"}, lambda client: client.get(name, REAL[min(keys or KEYS)])
    if "write" not in rights:
        calls["put"] = {"write"}, lambda client: client.put(name, PROBE, "khoO is how a head begins")
    same("the calls of %s on '%s'" % (service, name),
         [verb for verb, (_, function) in calls.items() if cluster.allows(service, name, function)],
         [verb for verb, (sufficient, _) in calls.items() if sufficient & rights])


def erasers(site, collection):
    """Returns the services that may erase in the collection's data set, or in a relative whose erasures reach it."""
    return {service for one in (*site.collections.values(), *site.trash) if reaches(one.dataset, collection.dataset) or
            related(one.dataset, collection.dataset) and not site.refuses_erasure(one.dataset)
            for service, rights in one.grants.items() if "erase" in implied(rights)}


def compare_access(cluster, site, named, former_names):
    def compare_service(service):
        for name in sorted(former_names - named.keys()):
            compare_rights(cluster, service, name, set(), (), False)

        for name, collection in named.items():
            is_erasable = service in erasers(site, collection)
            if not name.startswith("kho.trash."):
                is_copy = not name.startswith("kho.hold.") and "~" in collection.dataset
                compare_rights(cluster, service, name, site.rights(service, collection), collection.records,
                               is_erasable and is_copy)
            elif collection.records or not is_erasable:  # An erasure reaches the trash.
                key = REAL[min(collection.records or KEYS)]
                check(not cluster.allows(service, name, lambda client: client.get(name, key)),
                      "%s cannot read %s" % (service, name))

    # A client waits for a newer map before it reports a refusal, so the services make their calls side by side.
    with ThreadPoolExecutor() as threads:
        list(threads.map(compare_service, set(SERVICES) - site.revoked))

    for party in *SERVICES, OTHER_ADMIN:
        outcome = cluster.call(party, lambda client: client.collections())
        same("the certificate of " + party, outcome, "ECERTREVOKED" if party in site.revoked else "OK")


def compare_ledgers(cluster, site):
    """The ledgers have every erasure, and no key that was not erased (proto/erasure.h has the hash)."""
    groups = [*((REAL[group].encode(), group) for group in GROUPS), (uuid.UUID(GROUP_UUID).bytes, "2")]
    keys = [*((REAL[key].encode(), key) for key in KEYS), (uuid.UUID(KEY_UUID).bytes, "3")]
    entries = [*((ord("/"), *group) for group in groups), *((separator, *key) for key in keys for separator in (0x100, 0xFFFF)),
               *((0xFFFF, *upload) for upload in UPLOAD_KEYS.items())]
    subjects = {hashlib.sha256(b"kho erased" + struct.pack("<H", separator) + key).digest(): subject
                for separator, key, subject in entries}

    found = {subjects.get(record.key[:32], "a key that nobody has named") for name in cluster.names
             if name.startswith("kho.erased.") for page in cluster.client(ADMIN).list(name) for record in page}
    expected = {subject for _, subject, _ in site.ledger}
    covered = {key for key in KEYS for subject in expected if covers(subject, key)}
    same("the erasures", found - (covered - expected), expected)


def read(cluster, site):
    """Reads all records into `cluster.contents`, and returns the result of compare_names()."""
    cluster.read_map()
    named = compare_names(cluster, site)
    cluster.client(ADMIN).collections()  # This gives the client the newest map.
    cluster.contents = {name: cluster.records(name) for name in named}
    return named


def compare(cluster, site, named, former_names):
    """`named` is the result of read(), and `former_names` has all names that any collection has had."""
    compare_settings(cluster, site)
    compare_contents(cluster, named)
    compare_ledgers(cluster, site)

    # Only a new map or another set of nodes can change who has access.
    if cluster.probed != (cluster.map["epoch"], site.down):
        compare_access(cluster, site, named, former_names)
        cluster.probed = cluster.map["epoch"], site.down


def point_files():
    files = os.listdir(path("backups")) if os.path.isdir(path("backups")) else []
    return sorted(file for file in files if re.search(r"\.\d{6}\.(full|incremental)$", file))


def last_points():
    return {file.split(".")[0]: int(file.split(".")[1]) for file in point_files() if not file.startswith("kho.")}


def compare_points(backups):
    same("the last point of each name", last_points(), {name: point.number for name, point in backups.last_named.items()})
