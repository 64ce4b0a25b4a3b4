"""Load a Parquet data set with Spark, which stores one part of it per task.

    spark-submit load_spark.py DATA_SET COLLECTION KEY_COLUMN...

client/doc/recipes.md says how to run this example. If the collection has
millions of erasures, first run `kho import` with one record on each executor,
so that the tasks need not wait for the index of the ledger.
"""

import subprocess
import sys

from pyspark.sql import SparkSession
from pyspark.sql import functions as sql

SEPARATOR = "/"
KEY_TYPES = "string", "date", "tinyint", "smallint", "int", "bigint"


def store(collection, columns, lines):
    """Store a part, given as JSON lines. After an error, Spark repeats the task.

    `kho import` leaves out erased records, even if their erasure overtakes it.
    With --if-absent, a repeated or speculative task never replaces what a
    service has written meanwhile.
    """
    key = SEPARATOR.join("{%s}" % name for name in columns)
    command = ["kho", "import", collection, "-", "--format", "jsonl", "--key", key,
               "--if-absent", "--skip-erased", "--max-rate", "unlimited"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL) as process:
        process.stdin.writelines(line.encode() + b"\n" for line in lines)
    if process.returncode != 0:
        raise subprocess.CalledProcessError(process.returncode, command)


def load(table, collection, columns):
    """Store each row as JSON, under the key that its `columns` form."""
    for name in columns:
        # JSON writes the other types differently, which would change the keys.
        if dict(table.dtypes)[name] not in KEY_TYPES:
            sys.exit(f"nothing was stored: cast the column {name} to a string")
    fields = [table[name].cast("string") for name in columns]
    key = sql.concat_ws(SEPARATOR, *fields).alias("key")
    valid = sql.lit(True)
    for field in fields:
        valid &= field.isNotNull() & (field != "") & ~field.contains(SEPARATOR)
    # Tasks run in any order, so chance would decide between rows with one key.
    keys = table.groupBy(key, valid.alias("valid")).count()
    for row in keys.where("count > 1 or not valid").take(1):
        sys.exit(f"nothing was stored: the key {row.key!r} is repeated or invalid")
    table.toJSON().foreachPartition(lambda lines: store(collection, columns, lines))


if __name__ == "__main__":
    if len(sys.argv) < 4:
        sys.exit(__doc__)
    spark = SparkSession.builder.getOrCreate()
    load(spark.read.parquet(sys.argv[1]), sys.argv[2], sys.argv[3:])
