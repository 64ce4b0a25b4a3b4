"""Runs a private PostgreSQL server for a test."""

import contextlib
import glob
import os
import pwd
import shutil
import signal
import subprocess
import tempfile

import pytest

from harness import add_cleanup, run, wait_for


@contextlib.contextmanager
def postgresql_server():
    """Starts a new server, and sets the variables with which libpq reaches it. Yields the directory of its programs."""
    initdb = max(glob.glob("/usr/lib/postgresql/*/bin/initdb"), default=shutil.which("initdb"))
    if not initdb:
        pytest.skip("PostgreSQL is missing; run tests/lib/install-deps --ci")
    # PostgreSQL refuses to run as root. Another user cannot enter the sandbox, and a socket needs a short path.
    home = tempfile.mkdtemp(prefix="kho-postgresql-", dir="/tmp")
    add_cleanup(lambda: shutil.rmtree(home))
    options = {"cwd": home}
    if os.geteuid() == 0:
        options.update(user="nobody", group=pwd.getpwnam("nobody").pw_gid, extra_groups=[])
        shutil.chown(home, "nobody")
    for name in [name for name in os.environ if name.startswith("PG")]:
        del os.environ[name]
    os.environ.update(PGHOST=home, PGUSER="postgres")
    subprocess.run([initdb, "--no-sync", "--no-locale", "-E", "UTF8", "-A", "trust", "-U", "postgres", "data"],
                   check=True, **options)
    programs = os.path.dirname(initdb)
    with subprocess.Popen([f"{programs}/postgres", "-F", "-D", "data", "-h", "", "-k", home], **options) as server:
        try:
            wait_for("PostgreSQL", lambda: run(f"{programs}/pg_isready", expect=None).code == 0, 120)
            yield programs
        finally:
            server.send_signal(signal.SIGINT)
