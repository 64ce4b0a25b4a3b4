"""Count the citizens per province with DuckDB, and store the result in kho-s3.

client/doc/recipes.md says how to run this example.
"""

import os
import subprocess
import sys
from urllib.parse import urlsplit

import duckdb

database = duckdb.connect()

# The pipe keeps the records off this machine's disk.
command = ["kho", "export", "citizens", "-", "--format", "jsonl"]
with subprocess.Popen(command, stdout=subprocess.PIPE) as export:
    database.execute(
        """CREATE TABLE provinces AS SELECT province, count(*) AS citizens
           FROM read_ndjson(?, columns = {province: 'VARCHAR'})
           GROUP BY province ORDER BY province""",
        [f"/dev/fd/{export.stdout.fileno()}"],
    )
if export.returncode != 0:
    sys.exit("the export is incomplete, so no result was stored")

gateway = urlsplit(os.environ["AWS_ENDPOINT_URL"])
database.execute(
    """CREATE SECRET (TYPE s3, URL_STYLE 'path',
                      ENDPOINT ?, USE_SSL ?, KEY_ID ?, SECRET ?)""",
    [
        gateway.netloc,
        gateway.scheme == "https",
        os.environ["AWS_ACCESS_KEY_ID"],
        os.environ["AWS_SECRET_ACCESS_KEY"],
    ],
)
database.execute("COPY provinces TO 's3://statistics/provinces.parquet'")
