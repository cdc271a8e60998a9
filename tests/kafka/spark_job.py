"""A streaming job for Spark: copies what is new in one topic to another, in upper case.

Arguments: brokers, the two topics, a folder of jars. Its checkpoint is in the working folder.
"""

import sys

from pyspark.sql import SparkSession

bootstrap, source, sink, jars = sys.argv[1:]
spark = (
    SparkSession.builder.master("local[2]")
    .config("spark.driver.extraClassPath", f"{jars}/*")
    .config("spark.driver.host", "127.0.0.1")
    .config("spark.ui.enabled", "false")
    .config("spark.ui.showConsoleProgress", "false")
    .getOrCreate()
)
brokers = {"kafka.bootstrap.servers": bootstrap}
(
    spark.readStream.format("kafka")
    .options(**brokers, subscribe=source, startingOffsets="earliest", maxOffsetsPerTrigger=10_000)
    .load()
    .selectExpr("key", "upper(cast(value as string)) as value")
    .writeStream.format("kafka")
    .options(**brokers, topic=sink, checkpointLocation="checkpoint")
    .trigger(availableNow=True)
    .start()
    .awaitTermination()
)
spark.stop()
