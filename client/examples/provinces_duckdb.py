"""Count the citizens per province with DuckDB, and store the result in kho-s3.

client/doc/recipes.md says how to run this example.
"""

import os
from urllib.parse import urlsplit

import duckdb

from feed_duckdb import update

database = duckdb.connect("citizens.duckdb")
update(database, "citizens")

# A value that is not JSON counts as well, without a province.
database.execute(
    """CREATE TEMPORARY TABLE provinces AS
       SELECT try_cast(text AS JSON) ->> 'province' AS province, count(*) AS citizens
       FROM records GROUP BY province ORDER BY province"""
)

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
