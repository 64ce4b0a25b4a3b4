"""In every set-up, the load generator for PostgreSQL makes each call a transaction of its own. It fails if the
table loses or changes a record. The test is skipped without libpq."""

import contextlib
import json
import os
import subprocess
import uuid

import pytest

from harness import BIN, run
from postgresql_server import postgresql_server

pytestmark = [pytest.mark.slow, pytest.mark.unsanitized]


@pytest.fixture(scope="module")
def sql():
    """Builds the generator and starts a server. Returns a function that runs a statement and returns its output."""
    if subprocess.run(["pkg-config", "--exists", "libpq >= 14"], check=False).returncode != 0:
        pytest.skip("libpq is missing; run tests/lib/install-deps --compare")
    run("cmake", "--build", os.path.dirname(BIN), "--target", "postgresql_load")
    with postgresql_server() as programs:
        yield lambda statement: run(f"{programs}/psql", "--no-psqlrc", "-At", "-c", statement).text.strip()


@contextlib.contextmanager
def generator(options):
    """Yields the generator once its measurement has begun."""
    with subprocess.Popen([f"{BIN}/postgresql_load"], stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                          stderr=subprocess.PIPE, text=True, bufsize=1) as process:
        try:
            process.stdin.write(options + "\n")
            assert process.stdout.readline() == "begin\n", process.stderr.read()
            yield process
        finally:
            process.kill()


@pytest.mark.parametrize("batch, connections, setup", [
    (1, 8, ""), (1, 2, "--connections 2"), (1, 2, "--connections 2 --chain yes"), (64, 8, "--commit_delay 200"),
    (1024, 1, "--connections 1 --arrays yes"), (1, 6, "--clients 3 --connections 2")])
def test_each_call_is_one_transaction_on_the_chosen_pool(sql, batch, connections, setup):
    load = f"--inflight 8 --batch {batch} {setup}"
    with generator(f"{load} --warmup 0 --seconds 0.2") as process:
        assert process.stdout.readline() == "end\n", process.stderr.read()
        rows = json.loads(process.stdout.readline())
        assert 0 < rows["records"] <= rows["stored"] and rows["read_back"] == min(rows["stored"], 2048)
        assert sql("SELECT count(*), count(DISTINCT xmin::text) FROM records") == f"{rows['stored']}|{rows['stored'] // batch}"

    name = uuid.uuid4().hex  # The sessions of earlier runs may not have ended yet.
    with generator(f"{load} --records 100 --seconds 60 --application_name {name}"):
        assert sql(f"SELECT count(*) FROM pg_stat_activity WHERE application_name = '{name}'") == str(connections)


def test_batches_of_popular_keys_neither_repeat_a_row_nor_deadlock(sql):
    with generator("--inflight 4 --batch 64 --arrays yes --keys 100000 --distribution skewed --warmup 0 --seconds 0.2") as process:
        assert process.stdout.readline() == "end\n", process.stderr.read()
        rows = json.loads(process.stdout.readline())
        assert 0 < rows["read_back"] <= int(sql("SELECT count(*) FROM records")) < rows["stored"]


@pytest.mark.parametrize("setup", ["--batch 1", "--batch 4 --arrays yes --chain yes", "--clients 2 --distribution skewed"])
@pytest.mark.parametrize("damage, message", [
    ("DELETE FROM records", "a record is missing"),
    ("UPDATE records SET value = set_byte(value, 299, 0)", "a record differs")])
def test_gets_fail_on_a_damaged_record(sql, setup, damage, message):
    with generator(f"--inflight 8 --connections 2 --records 100 --seconds 60 {setup}") as process:
        sql(f"{damage} WHERE key = 'rec:000000000007'")
        assert process.stdout.readline() == "" and message in process.stderr.read()


def test_puts_fail_on_a_lost_record(sql):
    # A trigger on the generator's new table discards the first record.
    sql("""CREATE FUNCTION discard() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
        CREATE FUNCTION sabotage() RETURNS event_trigger LANGUAGE plpgsql AS $$ BEGIN
            CREATE TRIGGER discard BEFORE INSERT ON records FOR EACH ROW WHEN (NEW.key = 'rec:000000000000')
            EXECUTE FUNCTION discard(); END $$;
        CREATE EVENT TRIGGER sabotage ON ddl_command_end WHEN TAG IN ('CREATE TABLE') EXECUTE FUNCTION sabotage()""")
    try:
        with generator("--inflight 2 --seconds 0.1") as process:
            assert process.stdout.readline() == "end\n" and process.stdout.readline() == ""
            assert "were acknowledged" in process.stderr.read()
    finally:
        sql("DROP EVENT TRIGGER sabotage")
