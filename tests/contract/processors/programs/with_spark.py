"""Copies `orders` into text files with Spark, at a limited rate. The argument is the class path of its connector.

Each line of the input has the options of a query's source and sink, as JSON. The query runs until it has caught up.
The program then prints one line with all orders in the sink's folder.
"""

import glob
import json
import sys

from pyspark.sql import SparkSession

settings = {
    "spark.jars": ",".join(glob.glob(f"{sys.argv[1]}.jar")),
    "spark.driver.host": "127.0.0.1",
    "spark.ui.enabled": "false",
    "spark.ui.showConsoleProgress": "false",
}
spark = SparkSession.builder.master("local[1]").config(map=settings).getOrCreate()
for line in sys.stdin:
    source, sink = json.loads(line)
    orders = spark.readStream.format("kafka").options(subscribe="orders", maxOffsetsPerTrigger=100, **source).load()
    query = orders.selectExpr("CAST(value AS STRING)").writeStream.format("text").options(**sink).start()
    query.processAllAvailable()
    query.stop()
    print(json.dumps([row.value for row in spark.read.text(sink["path"]).collect()]), flush=True)
