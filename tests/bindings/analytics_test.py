"""The examples of client/doc/recipes.md count the citizens per province, as they are after moves
and deletions, and load a data set. They need the packages of tests/lib/install-deps --s3-tools."""

import collections
import json
import os
from pathlib import Path

import pytest

from gateway import ACCESS_KEY, SECRET, Gateway
from harness import BIN, ROOT, moment, path, run

pytestmark = pytest.mark.unsanitized

VENV = Path(os.environ.get("KHO_TOOLS") or f"{ROOT}/build-tools", "python")
PYTHON = str(VENV / "bin/python")
PROVINCES = ("Cà Mau", "Huế", "Hà Nội")


def package(name):
    """Returns the directory of an installed package, or skips the test."""
    for directory in VENV.glob("lib/*/site-packages/" + name):
        return directory
    pytest.skip(f"{name} is missing; run tests/lib/install-deps --s3-tools")


@pytest.fixture(scope="module")
def cluster(clusters):
    """Has 2,000 citizens after a move and a deletion. `counts` is their number per province."""
    package("pip")
    cluster = clusters.local("citizens")
    citizens = {"%012d" % number: PROVINCES[number % 7 % 3] for number in range(2001)}
    Path(path("citizens.jsonl")).write_text(
        "".join(json.dumps({"id": key, "province": name}) + "\n" for key, name in citizens.items()))
    cluster.kho("import", "citizens", path("citizens.jsonl"), "--key", "id")
    moved, deleted = list(citizens)[:2]
    cluster.kho("put", "citizens", moved, json.dumps({"id": moved, "province": "Lào Cai"}))
    cluster.kho("del", "citizens", deleted)
    citizens[moved] = "Lào Cai"
    del citizens[deleted]
    cluster.counts = collections.Counter(citizens.values())
    return cluster


def environment(cluster, **more):
    return {"KHO_CLUSTER": cluster.seeds(), **cluster.as_service(), "HOME": path(),
            "PATH": os.pathsep.join((BIN, str(VENV / "bin"), os.environ["PATH"])), **more}


@pytest.mark.slow
def test_duckdb_stores_the_counts_as_parquet_unless_the_feed_fails(cluster):
    extension, = package("duckdb_extension_httpfs").rglob("httpfs.duckdb_extension")
    cluster.kho("collection", "create", "statistics", "--objects")
    cluster.admit("statistics")
    gateway = Gateway(cluster)
    variables = environment(cluster, AWS_ENDPOINT_URL=gateway.url, AWS_ACCESS_KEY_ID=ACCESS_KEY,
                            AWS_SECRET_ACCESS_KEY=SECRET)
    run(PYTHON, "-c", f"import duckdb; duckdb.install_extension('{extension}')", environment=variables)
    example = PYTHON, "-B", f"{ROOT}/client/examples/provinces_duckdb.py"

    stranger = {**variables, "KHO_CERTS": cluster.issue("service", "stranger")}
    assert b"the feed has failed" in run(*example, environment=stranger, expect=1).err
    assert gateway.s3.list_objects_v2(Bucket="statistics")["KeyCount"] == 0

    run(*example, environment=variables)
    gateway.s3.download_file("statistics", "provinces.parquet", path("provinces.parquet"))
    rows = run(PYTHON, "-c", "import duckdb, json; print(json.dumps(duckdb.sql('FROM provinces.parquet').fetchall()))")
    assert dict(rows.json()) == cluster.counts


def test_duckdb_gets_any_value_with_its_key_and_time_and_then_only_the_changes(cluster):
    package("duckdb")

    def update():
        return run(PYTHON, f"{ROOT}/client/examples/feed_duckdb.py", "invoices", "copy.duckdb", environment=environment(cluster))

    def query(text):
        return run(PYTHON, "-c", "import duckdb, json, sys; print(json.dumps(duckdb.connect('copy.duckdb')"
                   ".execute(sys.argv[1]).fetchall()))", text).json()

    def create(records):
        cluster.kho("collection", "create", "invoices")
        cluster.admit("invoices")
        for key, value in records.items():
            cluster.kho("put", "invoices", key, "-", stdin=value)

    create({"xml": "<HDon>Hà Nội</HDon>".encode(), "json": b'{"a": 1}', "scan": b"\0\xff", "gone": b"x"})
    moment()
    update()
    written_ms = cluster.kho("stat", "invoices", "xml", "--json").json()["written_ms"]
    assert query("SELECT epoch_ms(written) FROM records WHERE key = 'xml'") == [[written_ms]]

    cluster.kho("put", "invoices", "json", "[2]")
    cluster.kho("del", "invoices", "gone")
    assert update().out == b"2 changes\n"
    assert query("SELECT key, text, hex(bytes) FROM records ORDER BY key") == [
        ["json", "[2]", None], ["scan", None, "00FF"], ["xml", "<HDon>Hà Nội</HDon>", None]]

    # The cursor of the dropped collection is not valid for its successor.
    cluster.kho("collection", "drop", "invoices", "--yes")
    create({"new": b"y"})
    update()
    assert query("SELECT key FROM records") == [["new"]]


def spark(cluster, script, **options):
    package("pyspark")
    return run(str(VENV / "bin/spark-submit"), "--master", "local[2]", "--conf", "spark.ui.enabled=false",
                 script, within=350, **options, environment=environment(
                     cluster, SPARK_LOCAL_IP="127.0.0.1", SPARK_LOCAL_DIRS=path(), PYTHONUTF8="1",
                     PYTHONDONTWRITEBYTECODE="1", PYTHONPATH=f"{ROOT}/client/bindings/python/src",
                     KHO_LIBRARY=f"{BIN}/../lib/libkho.so.1"))


LOADS = """
import runpy, sys, kho
from pyspark.sql import SparkSession

def load(*columns):
    sys.argv[1:] = "taxes.parquet", "taxes", *columns
    runpy.run_path(%r, run_name="__main__")

rows = SparkSession.builder.getOrCreate().range(0, 900, numPartitions=3)
taxes = rows.selectExpr("id div 3 as citizen", "2020 + id %% 3 as year", "'Huế' as city")
# Spark's default, Snappy, loads the wrong library if musl is installed, as it is for the stage portable.
taxes.write.parquet("taxes.parquet", compression="gzip")
load("citizen", "year")
with kho.connect() as client:
    client.put("taxes", "7/2020", "corrected")
    client.delete("taxes", "7/2021")  # as if a task had failed before this record
load("citizen", "year")
load("citizen")
"""


@pytest.mark.slow
def test_spark_loads_parquet_again_without_replacing_a_record_and_refuses_repeated_keys(cluster):
    cluster.kho("collection", "create", "taxes", "--separator", "/")
    cluster.admit("taxes")
    Path(path("loads.py")).write_text(LOADS % f"{ROOT}/client/examples/load_spark.py", encoding="utf-8")
    result = spark(cluster, path("loads.py"), expect=1)
    assert b"is repeated or invalid" in result.out + result.err
    keys = {json.loads(line)["key"] for line in cluster.kho("ls", "taxes", "--json").out.splitlines()}
    assert keys == {f"{n // 3}/{2020 + n % 3}" for n in range(900)}
    assert cluster.kho("get", "taxes", "7/2020").out == b"corrected"
    assert cluster.kho("get", "taxes", "7/2021").json() == {"citizen": 7, "year": 2021, "city": "Huế"}


@pytest.mark.slow
def test_spark_reads_one_feed_part_per_task(cluster):
    result = spark(cluster, f"{ROOT}/client/examples/provinces_spark.py")
    rows = [line.split("\t") for line in result.out.decode().splitlines() if line.count("\t") == 1]
    assert {name: int(count) for name, count in rows} == cluster.counts
