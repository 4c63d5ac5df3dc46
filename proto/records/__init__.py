"""Record batches as Kafka stores and sends them: headers, records, checks, compression and transaction markers."""
