"""Load a Parquet data set with Spark, which stores one part of it per task.

    spark-submit load_spark.py DATA_SET COLLECTION KEY_COLUMN...

client/doc/analytics.md says how to run this example.
"""

import itertools
import sys

from pyspark.sql import SparkSession
from pyspark.sql import functions as sql

SEPARATOR = "/"
# Large calls let the client group the records by shard. Lower this if a row
# has more than 1 KB.
BATCH = 65536


def refuse_erasures(client, collection):
    """Fail if the load could bring back an erased record."""
    ledgers = {info.name: info.ledgers for info in client.collections()}
    for ledger in ledgers.get(collection, ()):
        if any(record for page in client.list(ledger) for record in page):
            raise RuntimeError(f"{collection} has erasures; use 'kho import'")


def store(collection, rows):
    """Store a part. After an error, Spark repeats the task.

    A put applies only if its key is absent. A repeated or speculative task
    therefore never replaces what a service has written meanwhile.
    """
    import kho

    items = (kho.Item(key, value, if_absent=True) for key, value in rows)
    # A bulk client times out only if it makes no progress.
    with kho.connect(bulk_rate="unlimited") as client:
        while batch := list(itertools.islice(items, BATCH)):
            refuse_erasures(client, collection)
            try:
                client.put_batch(collection, batch)
            except kho.BatchError as error:
                for result in error.results:
                    if not isinstance(result, (kho.Record, kho.ChangedError)):
                        raise result from None


def load(table, collection, columns):
    """Store each row as JSON, under the key that its `columns` form."""
    fields = [table[name].cast("string") for name in columns]
    key = sql.concat_ws(SEPARATOR, *fields).alias("key")
    valid = sql.lit(True)
    for field in fields:
        valid &= field.isNotNull() & (field != "") & ~field.contains(SEPARATOR)
    # Tasks run in any order, so chance would decide between rows with one key.
    keys = table.groupBy(key, valid.alias("valid")).count()
    for row in keys.where("count > 1 or not valid").take(1):
        sys.exit(f"nothing was stored: the key {row.key!r} is repeated or invalid")
    records = table.select(key, sql.to_json(sql.struct("*")))
    records.foreachPartition(lambda rows: store(collection, rows))


if __name__ == "__main__":
    if len(sys.argv) < 4:
        sys.exit(__doc__)
    spark = SparkSession.builder.getOrCreate()
    load(spark.read.parquet(sys.argv[1]), sys.argv[2], sys.argv[3:])
