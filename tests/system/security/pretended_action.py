"""Stands in for every action with which a playbook would reach a machine, for newest_ansible_test.py. Ansible has evaluated
the task's conditions and arguments by then. The machines are new, and every command succeeds."""

import json

from ansible.plugins.action import ActionBase
from ansible.template import trust_as_template


def inspect(parties):
    nodes = {party["name"]: {"disk": "blank", "device": party["device"]} for party in parties if party["role"] == "node"}
    flags = dict.fromkeys(("has_copied_etcd", "has_other_etcd", "has_archive", "has_whole_archive", "is_debian", "has_apt"), False)
    return {"boot_id": parties[0]["name"], "etcd_certificate": "", "etcd_members": "", "roots": {}, "nodes": nodes, **flags}


class ActionModule(ActionBase):
    def run(self, tmp=None, task_vars=None):
        if self._task.action == "template":
            assert self._templar.template(trust_as_template("{{ lookup('template', %r) }}" % self._task.args["src"]))

        # This one output satisfies the tasks that read the cluster map, the collections, the status and the bucket's versioning.
        nodes = [{"name": task_vars["inventory_hostname"] + "-1", "reachable": True}]
        output = {"cluster": "abc", "collections": [], "nodes": nodes, "versioning": "Enabled"}
        if self._task.name == "Inspect the machine":
            output = inspect(json.loads(self._task.args["argv"][2]))

        stdout = json.dumps(output)
        if self._task.name == "Review the certificates for etcd":
            stdout = "ops jobs"  # Only this holder needs a certificate.
        return {"rc": 0, "changed": True, "start": "now", "stdout": stdout, "stdout_lines": [stdout]}
