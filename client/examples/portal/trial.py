"""Sets up what admins would provide: a secured cluster, certificates, grants and an S3 gateway."""

import contextlib
import json
import re
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

COLLECTIONS = "citizens", "history", "index", "backlinks", "scans"
# Each agency has its own certificate, a purpose, and these rights. "list" can export everybody.
GRANTS = {"registry": ("registration", dict.fromkeys(COLLECTIONS, "group,write")),
          "tax": ("assessment", {"citizens": "read", "index": "group", "scans": "group"}),
          "indexer": ("indexing", {"citizens": "list", "index": "list,write", "backlinks": "write"}),
          "privacy": ("erasure", dict.fromkeys(COLLECTIONS, "erase") | {"backlinks": "group,erase"})}


def run(home: Path, command: str, *arguments: str) -> str:
    """Run a program in the directory `home`, and return its output."""
    return subprocess.check_output([*command.split(), *arguments], cwd=home, encoding="utf-8")


@contextlib.contextmanager
def cluster(home: Path) -> Iterator[str]:
    """Run three nodes in an empty directory, and yield their addresses."""
    try:
        nodes = json.loads(run(home, "kho local up --secure --json --dir cluster"))["cluster"]
        admin = "kho --dir cluster --certs cluster/pki/admin/local"
        for name in COLLECTIONS:
            run(home, f"{admin} collection create {name} --separator / {'--objects' if name == 'scans' else ''}")
        for agency, (purpose, grants) in GRANTS.items():
            run(home, f"kho cert issue service {agency} --ca cluster/pki")
            for collection, rights in grants.items():
                run(home, f"{admin} grant add {agency} {collection} {rights} --purpose {purpose} --until 30d")
        run(home, "kho cert issue auditor main --ca cluster/pki")
        run(home, f"{admin} auditor add main")
        yield nodes
    finally:
        run(home, "kho local down --destroy --dir cluster")


@contextlib.contextmanager
def gateway(home: Path, nodes: str, origin: str) -> Iterator[tuple[str, str]]:
    """Let pages of `origin` upload scans. Yield the URL, and the secret of the access key "upload"."""
    key = json.loads(run(home, "kho-s3 add-key keys upload --buckets scans --only create --json"))
    command = (f"kho-s3 serve --cluster {nodes} --certs cluster/pki/service/registry --purpose registration "
               f"--access-keys keys --listen 127.0.0.1:0 --cors-origins {origin}")
    log = home / "gateway.log"
    with log.open("w") as output, subprocess.Popen(command.split(), cwd=home, stderr=output) as process:
        try:
            while not (serving := re.search(r"serving on (http://[\d.:]+)", log.read_text())):
                if process.poll() is not None:
                    raise RuntimeError(log.read_text())
                time.sleep(0.05)
            yield serving[1], key["secret_access_key"]
        finally:
            process.terminate()
