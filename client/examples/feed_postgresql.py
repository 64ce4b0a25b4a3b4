"""Keeps the PostgreSQL table `citizens` equal to that collection. Usage: python3 feed_postgresql.py CONNINFO

KHO_CLUSTER and KHO_CERTS name the cluster and a service with the right `list`. Each page of the feed is committed
together with its cursor, so the program may be killed at any time. client/doc/feed.md describes the tables.
"""

import sys
import time

import kho
import psycopg

SETUP = """
    CREATE TABLE IF NOT EXISTS citizens (key text PRIMARY KEY, fields jsonb);
    CREATE TABLE IF NOT EXISTS citizens_feed (cursor bytea, caught_up timestamptz);
    INSERT INTO citizens_feed SELECT WHERE NOT EXISTS (SELECT FROM citizens_feed);
    -- One value that PostgreSQL refuses must not hold up all later changes.
    CREATE FUNCTION pg_temp.parse(value bytea) RETURNS jsonb LANGUAGE plpgsql AS $$
        BEGIN RETURN convert_from(value, 'UTF8')::jsonb;
        EXCEPTION WHEN data_exception OR program_limit_exceeded THEN RETURN NULL; END $$"""
UPSERT = """INSERT INTO citizens (key, fields) VALUES (encode(%s, 'escape'), pg_temp.parse(%s))
            ON CONFLICT (key) DO UPDATE SET fields = excluded.fields"""


def follow(client: kho.Client, database: psycopg.Connection) -> None:
    cursor, = database.execute("SELECT cursor FROM citizens_feed").fetchone()
    with client.feed("citizens", cursor=cursor) as feed:
        for page in feed:
            with database.transaction():
                for record in page.records:
                    if record.value:
                        database.execute(UPSERT, [record.key, record.value])
                    else:  # The record is deleted, or its registration is unfinished.
                        database.execute("DELETE FROM citizens WHERE key = encode(%s, 'escape')", [record.key])
                database.execute("UPDATE citizens_feed SET cursor = %s", [page.cursor])
                if page.caught_up:
                    database.execute("UPDATE citizens_feed SET caught_up = now()")


if __name__ == "__main__":
    with kho.connect() as client, psycopg.connect(sys.argv[1], autocommit=True) as database:
        database.execute("SELECT pg_advisory_lock(hashtext('citizens_feed'))")  # A second consumer waits here.
        database.execute(SETUP)
        while True:
            try:
                follow(client, database)
            except kho.Error as error:
                if error.name == "ECURSOR":  # A new feed does not tell which records are gone.
                    with database.transaction():
                        database.execute("TRUNCATE citizens; UPDATE citizens_feed SET cursor = NULL, caught_up = NULL")
                elif not error.retryable and error.name != "ENOCOLLECTION":  # A restore replaces the collection.
                    raise
                print(error, file=sys.stderr)
                time.sleep(1)
