"""Count the citizens per province with Spark, which reads one feed part per task.

client/doc/recipes.md says how to run this example.
"""

from pyspark.sql import SparkSession
from pyspark.sql.datasource import DataSource, DataSourceReader, InputPartition
from pyspark.sql.functions import get_json_object


class KhoReader(DataSourceReader):
    def __init__(self, options):
        self.options = dict(options)
        self.collection = self.options.pop("path")
        self.parts = int(self.options.pop("parts", 64))

    def partitions(self):
        return [InputPartition(part) for part in range(self.parts)]

    def read(self, partition):
        """Return a part's records. After an error, Spark repeats the task."""
        import kho

        # A feed may deliver a key again, or its deletion. The last state counts.
        states = {}
        with kho.connect(**self.options) as client, client.feed(
            self.collection, part=partition.value, parts=self.parts
        ) as feed:
            for page in feed:
                states.update((r.key, r.value) for r in page.records)
                if page.caught_up:
                    break
        return (state for state in states.items() if state[1] is not None)


class KhoSource(DataSource):
    """The options are `parts`, and those of kho.connect(), such as `certs`."""

    @classmethod
    def name(cls):
        return "kho"

    def schema(self):
        return "key binary, value binary"

    def reader(self, schema):
        return KhoReader(self.options)


if __name__ == "__main__":
    spark = SparkSession.builder.getOrCreate()
    spark.dataSource.register(KhoSource)
    citizens = spark.read.format("kho").option("parts", 4).load("citizens")
    province = get_json_object(citizens.value.cast("string"), "$.province")
    for name, count in citizens.groupBy(province).count().collect():
        print(name, count, sep="\t")
