"""Applies each event of each source exactly once, in order. Usage: python3 ingest_consumer.py DATABASE

KHO_CLUSTER and KHO_CERTS name the cluster, and a service with the right `list` on the collections `sources` and
`packs`, which ingest_producer.c fills. The only state is one position per source. It is committed together with the
events' effects, so the program may be killed at any time. client/doc/feed.md explains the design.
"""

import sqlite3
import sys
import time

import kho

SETUP = """
    PRAGMA journal_mode = WAL;
    CREATE TABLE IF NOT EXISTS positions (source TEXT PRIMARY KEY, position INTEGER NOT NULL);
    CREATE TABLE IF NOT EXISTS events (source TEXT NOT NULL, line BLOB NOT NULL);"""


def apply(database: sqlite3.Connection, source: str, events: list[bytes]) -> None:
    """Put your own work here. It happens exactly once if it changes only the database, and does not commit."""
    database.executemany("INSERT INTO events VALUES (?, ?)", ((source, event) for event in events))


def fetch(client: kho.Client, source: str, position: int) -> bytes:
    """Returns the lines from `position` to the end of their pack, which a plan has reported as stored."""
    if pack := client.get("packs", f"{source}/{position}"):
        return pack

    # After a restore or a rewind, the producer cuts at other offsets, so the position may lie inside a pack.
    for page in client.list("packs"):
        for record in page:
            name, _, start = record.key.rpartition(b"/")
            if name == source.encode() and int(start) <= position < int(start) + record.length:
                if rest := (client.get("packs", record.key) or b"")[position - int(start):]:
                    return rest

    sys.exit(f"{source}: the events at offset {position} have expired, or were deleted or lost; to send them again, "
             f"run 'kho put sources {source} {position}' while the producer runs")


def catch_up(client: kho.Client, database: sqlite3.Connection, source: str, stored: int) -> None:
    """Applies a source's events up to the offset `stored`, one pack per transaction."""
    while True:
        row = database.execute("SELECT position FROM positions WHERE source = ?", [source]).fetchone()
        position = row[0] if row else 0
        if position >= stored:
            return

        lines = fetch(client, source, position)
        with database:
            # The condition is false if another consumer of this database has applied the pack meanwhile.
            database.execute("INSERT OR IGNORE INTO positions VALUES (?, 0)", [source])
            moved = database.execute("UPDATE positions SET position = ? WHERE source = ? AND position = ?",
                                     [position + len(lines), source, position])
            if moved.rowcount == 1:
                apply(database, source, lines.split(b"\n")[:-1])


def follow(client: kho.Client, database: sqlite3.Connection) -> None:
    """Follows the plans. A new feed begins with the plan of every source, so no cursor is needed."""
    with client.feed("sources") as feed:
        for page in feed:
            for plan in page.records:
                if not plan.deleted:
                    catch_up(client, database, plan.key.decode(), stored=int(plan.value.split()[0]))


def main() -> None:
    database = sqlite3.connect(sys.argv[1], timeout=60)
    database.executescript(SETUP)
    with kho.connect() as client:
        while True:
            try:
                follow(client, database)
            except kho.Error as error:
                # The first can follow a node's crash, and the second a restore.
                if not error.retryable and error.name not in ("EUNKNOWN", "ECURSOR"):
                    raise
                print(error, file=sys.stderr)
                time.sleep(1)


if __name__ == "__main__":
    main()
