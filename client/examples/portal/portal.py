"""A citizens' portal on a temporary, secured cluster. Usage: python3 portal.py [PORT]

One process plays three agencies, the indexer and the auditor, and nobody logs in. A real portal takes the
official and the citizen from a session, and each agency keeps its certificate to itself.
"""

import base64
import contextlib
import json
import re
import secrets
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import uuid
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import parse_qsl, quote, urlsplit

import kho
from botocore.auth import S3SigV4QueryAuth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

import trial
from registry import Fields, Registry, SetupError, erase

INDEXED, UNIQUE = ("phone", "household"), ("email",)
SCAN_TYPES, SCAN_BYTES_MAX = ("image/jpeg", "image/png"), 50 << 20
STATUSES = {kho.ErrorClass.INVALID: 400, kho.ErrorClass.DENIED: 403, kho.ErrorClass.NOT_FOUND: 404,
            kho.ErrorClass.CONFLICT: 409, kho.ErrorClass.BLOCKED: 409}


def registered(fields: Fields | None) -> Fields:
    if fields is None:
        raise ValueError("This number is not registered.")
    return fields


class Portal:
    """The citizens are in a registry. The names of a citizen's scans start with "NUMBER/", so they form a group."""

    def __init__(self, home: Path, clients: dict[str, kho.Client], secret: bytes, s3_url: str, s3_secret: str) -> None:
        self.home, self.s3_url, self.archive_lock = home, s3_url, threading.Lock()
        self.registry, self.tax = (Registry(clients[name], secret, INDEXED, UNIQUE) for name in ("registry", "tax"))
        self.privacy = clients["privacy"]
        self.signer = S3SigV4QueryAuth(Credentials("upload", s3_secret), "s3", "local", expires=60)

    def register(self, citizen: str, name: str) -> None:
        def create(old: Fields | None) -> Fields:
            if old is not None:
                raise ValueError("This number is already registered.")
            return {"name": name}

        self.registry.update(citizen, create)

    def change(self, citizen: str, fields: Fields) -> None:
        self.registry.update(citizen, lambda old: registered(old) | fields)

    def upload_url(self, citizen: str, actor: str, kind: str, size: int) -> str:
        """Sign a URL with which a browser can store one file of this type and size, in the clerk's name."""
        if kind not in SCAN_TYPES or not 0 < size <= SCAN_BYTES_MAX:
            raise ValueError("A scan must be a JPEG or PNG image of at most 50 MiB.")
        if not (record := self.registry.client.stat("citizens", citizen)) or not record.length:
            raise ValueError("This number is not registered.")
        request = AWSRequest("PUT", f"{self.s3_url}/scans/{citizen}/{uuid.uuid4()}",
                             params={"x-amz-kho-actor": quote(actor)},  # The gateway decodes the value itself too.
                             headers={"Content-Type": kind, "Content-Length": str(size)})
        self.signer.add_auth(request)
        return request.url

    def dossier(self, citizen: str) -> dict:
        fields = registered(self.tax.get(citizen))
        scans = self.tax.client.list_objects("scans", group=citizen)
        return fields | {"scans": [scan.name.partition("/")[2] for scan in scans]}

    def accesses(self, citizen: str, language: str) -> str:
        """Return the citizen's page. In production, kho-agent keeps the archive up to date."""
        with self.archive_lock:
            with contextlib.suppress(subprocess.CalledProcessError):  # The page states how recent the archive is.
                trial.run(self.home, "kho audit collect archive --dir cluster --certs cluster/pki/auditor/main")
            return trial.run(self.home, "kho audit who archive citizens,history,scans --html", "--group", citizen,
                             "--lang", "vi" if language == "vi" else "en")

    def erase(self, citizen: str) -> list[Path]:
        """The record goes first, so that no more uploads are signed. Erase again once those have ended."""
        receipts = self.home / "receipts"
        erase(self.privacy, citizen, receipts, also=["scans"])
        return sorted(receipts.glob(f"{citizen}.*.receipt"))


@contextlib.contextmanager
def open_portal(home: Path, origin: str) -> Iterator[Portal]:
    with trial.cluster(home) as nodes, trial.gateway(home, nodes, origin) as s3, contextlib.ExitStack() as stack:
        secret = secrets.token_bytes(32)  # A real portal keeps its secret as long as its data.
        clients = {agency: stack.enter_context(kho.connect(nodes, certs=home / "cluster/pki/service" / agency, purpose=purpose))
                   for agency, (purpose, _) in trial.GRANTS.items()}
        indexer = Registry(clients["indexer"], secret, INDEXED, UNIQUE)
        indexer.catch_up()
        threading.Thread(target=indexer.run_indexer, daemon=True).start()
        yield Portal(home, clients, secret, *s3)


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        url = urlsplit(self.path)
        form = dict(parse_qsl(url.query))
        try:
            if url.path == "/":
                self.reply(Path(__file__).with_name("index.html").read_text("utf-8"), "text/html")
            elif not re.fullmatch("[0-9]{12}", form["citizen"]):
                raise ValueError("A citizen's number has 12 digits.")
            else:
                with kho.acting_as(form.get("actor", "")):  # The audit log gets this with every call.
                    self.route(self.server.portal, url.path, form["citizen"], form)
        except KeyError as field:
            self.reply(f"The field {field} is missing.", status=400)
        except ValueError as error:
            self.reply(str(error), status=400)
        except (SetupError, TimeoutError) as error:
            self.reply(str(error), status=503)
        except kho.Error as error:
            self.reply(str(error), status=STATUSES.get(error.error_class, 503))

    def do_POST(self) -> None:
        if self.headers["Origin"] == self.server.origin:
            self.do_GET()
        else:
            self.reply("Only the portal's own page may change data.", status=403)

    def route(self, portal: Portal, path: str, citizen: str, form: dict[str, str]) -> None:
        match self.command, path:
            case "POST", "/register":
                portal.register(citizen, form["name"])
                self.reply("The citizen is registered.")
            case "POST", "/change":
                portal.change(citizen, {field: form.get(field) for field in INDEXED + UNIQUE})
                self.reply("The details are changed.")
            case "GET", "/find":
                self.reply(", ".join(portal.tax.find(form["field"], form["value"])) or "Nobody has this value.")
            case "POST", "/upload":
                self.reply(portal.upload_url(citizen, form["actor"], form["type"], int(form["size"])))
            case "GET", "/dossier":
                self.reply(json.dumps(portal.dossier(citizen)), "application/json")
            case "GET", "/scan":
                with portal.tax.client.open_object("scans", f"{citizen}/{form['scan']}") as scan:
                    kind = scan.info.metadata.get("content-type")  # Other types could contain scripts.
                    self.begin(200, kind if kind in SCAN_TYPES else "application/octet-stream", scan.info.size)
                    with contextlib.suppress(kho.Error):  # The browser notices that the response is short.
                        shutil.copyfileobj(scan, self.wfile)
            case "GET", "/accesses":
                self.reply(portal.accesses(citizen, form["language"]), "text/html")
            case "POST", "/erase":
                receipts = {file.name: base64.b64encode(file.read_bytes()).decode() for file in portal.erase(citizen)}
                self.reply(json.dumps(receipts), "application/json")
            case _:
                self.reply("There is no such page.", status=404)

    def begin(self, status: int, kind: str, size: int) -> None:
        self.send_response_only(status)  # send_response() would log the URL, with the citizen's data.
        for header in {"Content-Type": kind, "Content-Length": str(size), "Cache-Control": "no-store",
                       "X-Content-Type-Options": "nosniff"}.items():
            self.send_header(*header)
        self.end_headers()

    def reply(self, text: str, kind: str = "text/plain", status: int = 200) -> None:
        self.begin(status, f"{kind}; charset=utf-8", len(text.encode()))
        self.wfile.write(text.encode())


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    server = ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1]) if sys.argv[1:] else 8000), Handler)
    server.origin = f"http://127.0.0.1:{server.server_port}"
    with (contextlib.suppress(KeyboardInterrupt), tempfile.TemporaryDirectory(prefix="kho-portal-", dir=".") as home,
          open_portal(Path(home).resolve(), server.origin) as server.portal):
        print(f"Open {server.origin}/ in a browser. Ctrl-C ends the portal, and deletes {home}.", flush=True)
        server.serve_forever()
