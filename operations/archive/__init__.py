"""`klamm backup` and `klamm restore`: a cluster's topics, records, offsets and rules in a directory.

cluster.json                         settings, groups, rules, quotas, users; and which topics there are
credentials.json                     what the cluster keeps of passwords; only with `--with-credentials`
topics/orders/0/0000…0.log           the records of partition 0, as Kafka's segment files: `klamm dump-log` reads them
topics/orders.5f0c…/                 those of a topic that was created again; cluster.json says which folder is whose
"""
