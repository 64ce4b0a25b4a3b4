"""Filters for what a managed machine returns. Such a machine may be hostile, so the playbooks keep only
these filters' results, which can hold neither a template nor a name that the machine has chosen for a party."""

import json
import re


def text(value):
    """Keeps the characters of paths and PEM files."""
    return re.sub(r"[^A-Za-z0-9+/=.:@_ \n-]", "?", str(value))


def kho_findings(output, parties):
    """Parses the output of inspect.py. A machine can describe only its own nodes."""
    found = json.loads(output)
    result = {name: [text(value) for value in found.get(name, [])]
              for name in ("packages", "keys", "backup_keys", "valid_certs", "jobs", "gateways", "deleted_access_keys",
                           "missing_programs")}
    result["certificates"] = [text(value) for value in found.get("certificates", [])[:len(parties)]]
    result["boot_id"] = text(found["boot_id"])
    result["etcd_certificate"] = text(found["etcd_certificate"])
    result["etcd_members"] = text(found["etcd_members"])
    for flag in "has_copied_etcd", "has_other_etcd", "has_archive", "has_whole_archive", "is_debian", "has_apt":
        result[flag] = bool(found[flag])
    result["roots"] = {text(path): text(roots) for path, roots in found["roots"].items() if path.startswith("/")}
    result["nodes"] = {}
    for name in (party["name"] for party in parties if party["role"] == "node"):
        node = found["nodes"][name]
        result["nodes"][name] = {"disk": text(node["disk"]), "device": text(node["device"]),
                                 **{flag: bool(node.get(flag)) for flag in ("has_data", "has_map", "runs")}}
    return result


class FilterModule:
    def filters(self):
        return {"kho_findings": kho_findings, "kho_text": text}
