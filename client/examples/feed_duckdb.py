"""Bring a DuckDB table up to date with a collection of records, whatever their values are.

    feed_duckdb.py COLLECTION DATABASE

The table `records` has each record's `key`, as 'kho ls' prints it, and the time in UTC at which it
was `written`. A value is in `text`, or in `bytes` if it is not text. A later run reads only what
has changed. client/doc/recipes.md says how to run this example.
"""

import subprocess
import sys
import tempfile
from pathlib import Path

import duckdb

TABLES = """
    CREATE TABLE IF NOT EXISTS records (key VARCHAR, written TIMESTAMP, text VARCHAR, bytes BLOB);
    CREATE TABLE IF NOT EXISTS feed (cursor VARCHAR)"""

# A line has up to two bytes for each of a value's 16 MiB.
READ = """
    CREATE OR REPLACE TEMPORARY TABLE changes AS
    FROM read_ndjson(?, maximum_object_size = 34000000, columns = {
        code: 'VARCHAR', key: 'VARCHAR', written_ms: 'BIGINT', deleted: 'BOOLEAN',
        value: 'VARCHAR', value_hex: 'VARCHAR'})"""

# A key can arrive several times, and its last line has its latest state.
APPLY = """
    DELETE FROM records WHERE key IN (SELECT key FROM changes);
    INSERT INTO records SELECT key, epoch_ms(written_ms), value, unhex(value_hex) FROM changes
    WHERE rowid IN (SELECT max(rowid) FROM changes GROUP BY key) AND NOT deleted;
    DELETE FROM feed"""


def read_changes(database: duckdb.DuckDBPyConnection, collection: str, cursor: Path) -> bool:
    """Fill the table `changes`, and advance the cursor. Return False if that is no longer valid."""
    command = ["kho", "feed", "--json", "--cursor", str(cursor), "--", collection]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as feed:
        assert feed.stdout is not None
        database.execute(READ, [f"/dev/fd/{feed.stdout.fileno()}"])
    if database.sql("FROM changes WHERE code = 'ECURSOR'").fetchall():
        return False
    if feed.returncode != 0:
        sys.exit("the feed has failed, so the table was not changed")
    return True


def update(database: duckdb.DuckDBPyConnection, collection: str) -> int:
    """Commit the changes together with their cursor, and return their number."""
    database.execute(TABLES)
    database.begin()
    with tempfile.TemporaryDirectory() as directory:
        cursor = Path(directory, "cursor")
        for (stored,) in database.sql("FROM feed").fetchall():
            cursor.write_text(stored)

        # A new feed omits the earlier deletions, so it needs an empty table.
        while not read_changes(database, collection, cursor):
            print("reading all records again", file=sys.stderr)
            cursor.unlink()
            database.execute("DELETE FROM records")

        database.execute(APPLY)
        database.execute("INSERT INTO feed VALUES (?)", [cursor.read_text()])
    database.commit()
    return int(database.sql("SELECT count(*) FROM changes").fetchall()[0][0])


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    print(update(duckdb.connect(sys.argv[2]), sys.argv[1]), "changes")
