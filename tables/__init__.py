"""Topics as DataFrames and as tables. It needs the extra `tables`, and `sink` needs the extra `iceberg`."""
