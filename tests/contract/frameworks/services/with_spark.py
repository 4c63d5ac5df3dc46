"""Copies `orders` to `invoices` with Spark's structured streaming. The argument is the class path of its connector."""

import glob
import os
import sys

from pyspark.sql import SparkSession

servers = {"kafka.bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"]}
jars = ",".join(glob.glob(f"{sys.argv[1]}.jar"))
settings = {"spark.jars": jars, "spark.ui.enabled": "false", "spark.driver.host": "127.0.0.1"}
spark = SparkSession.builder.master("local[1]").config(map=settings).getOrCreate()
orders = spark.readStream.format("kafka").options(**servers, subscribe="orders", startingOffsets="earliest").load()
invoices = orders.where("value IS NOT NULL").select("value").writeStream.format("kafka")
invoices.options(**servers, topic="invoices", checkpointLocation="checkpoints").start().awaitTermination()
