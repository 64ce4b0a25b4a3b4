"""The example consumer keeps a PostgreSQL table equal to a collection, through kills, failed transactions, a
restore and restarts of nodes. The test starts a server of its own."""

import json
import os
import signal

import pytest

from harness import KHO, ROOT, Program, run, wait_for
from postgresql_server import postgresql_server

pytestmark = pytest.mark.unsanitized


@pytest.fixture
def database():
    """Returns a connection to a new server, and sets the variables with which other programs reach it."""
    psycopg = pytest.importorskip("psycopg", reason="psycopg is missing; run tests/lib/install-deps --ci")
    with postgresql_server(), psycopg.connect(autocommit=True) as connection:
        yield connection


@pytest.mark.slow
def test_table_follows_the_collection(python, database, clusters):
    cluster, expected = clusters.local("citizens"), {}
    environment = {"KHO_CLUSTER": cluster.seeds(), "KHO_CERTS": cluster.issue("service", "reports")}
    cluster.grant("reports", "citizens", "list")

    def start():
        return Program(*python, f"{ROOT}/client/examples/feed_postgresql.py", "", environment=environment)

    def query(statement):
        return database.execute(statement).fetchall()

    def put(key, **fields):
        cluster.kho("put", "citizens", key, json.dumps(fields, ensure_ascii=False))
        expected[key] = fields

    def await_table():
        wait_for("an equal table", lambda: not consumer.running() or (
            query("SELECT to_regclass('citizens')") != [(None,)] and dict(query("TABLE citizens")) == expected
            and query("SELECT FROM citizens_feed WHERE caught_up IS NOT NULL")), 120)
        assert consumer.running(), str(consumer.wait(expect=None))

    for key in "an", "binh", "chi":
        put(key, name="Nguyễn")
    for key, value in {"text": "no JSON", "nul": r'"\u0000"', "huge": "1e999999", "unfinished": ""}.items():
        cluster.kho("put", "citizens", key, value)
    expected.update(text=None, nul=None, huge=None)
    consumer = start()
    await_table()

    # A second consumer waits, and then continues from the cursor of the killed one.
    standby = start()
    wait_for("a waiting consumer", lambda: query("SELECT FROM pg_locks WHERE locktype = 'advisory' AND NOT granted"))
    consumer.process.send_signal(signal.SIGSTOP)
    cluster.kho("del", "citizens", "binh")
    os.mkdir(receipts := os.path.join(cluster.dir, "receipts"))
    cluster.kho("erase", "citizens", "chi", "--receipt", receipts)
    del expected["binh"], expected["chi"]
    consumer.process.kill()
    consumer = standby
    await_table()

    # If either a row or its cursor cannot be stored, neither is.
    database.execute("CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN ASSERT NOT EXISTS "
                     "(SELECT FROM citizens WHERE fields ? TG_TABLE_NAME), 'refused'; RETURN NULL; END $$")
    for table in "citizens", "citizens_feed":
        before = dict(expected)
        database.execute(f"CREATE TRIGGER refuse AFTER UPDATE ON {table} EXECUTE FUNCTION refuse()")
        put("an", **{table: 1})
        assert "refused" in consumer.wait(expect=1).text
        assert dict(query("TABLE citizens")) == before
        database.execute(f"DROP TRIGGER refuse ON {table}")
        consumer = start()
        await_table()

    # A restore invalidates the cursor, and removes a record without a deletion in the feed.
    run(KHO, "key", "add", "keys")
    cluster.kho("backup", "create", "backup", "citizens", "--key-file", "keys")
    put("dung")
    await_table()
    cluster.kho("restore", "backup", "citizens", "--take-over", "--yes", "--key-file", "keys")
    del expected["dung"]
    await_table()

    cluster.stop("a", "b")
    cluster.start("a")
    put("giang")
    await_table()
