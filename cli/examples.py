"""The example at the end of each command's help, which its page in the reference shows too.

tests/docs/test_reference_examples.py runs them all. A line has at most 76 characters, to fit in a terminal.
"""

from typing import Any, Final

EXAMPLES: Final = {
    "acls": """
        # This needs a cluster with ACLs, such as that of `klamm up --secure`.
        klamm acls add --allow-principal User:shop --producer --topic orders
        klamm acls list --topic orders
        klamm acls remove --topic orders --force""",
    "backup": "klamm backup backups/monday",
    "broker": """
        klamm broker may-stop 2
        klamm broker kill 2
        klamm broker start 2""",
    "brokers": "klamm brokers",
    "certs": """
        klamm certs ca my-cluster
        klamm certs node 1 10.0.0.1 node-1.example.org --out node-1.pem
        klamm certs server registry registry.example.org
        klamm certs show node-1.pem""",
    "check": "klamm check --runs 2 -- python -m pytest test_shop.py",
    "clean": """
        klamm down
        klamm clean --yes""",
    "clients": "klamm clients",
    "configs": """
        klamm configs alter log.retention.ms=3600000
        klamm configs describe
        klamm configs alter --delete-config log.retention.ms""",
    "console": "klamm console --port 8080",
    "consume": """
        klamm consume orders --from-beginning --exit-at-end
        klamm consume orders --offset -1:end    # the last of each partition
        klamm consume orders --key ann --latest
        klamm consume orders --output orders.parquet""",
    "controller": """
        klamm controller list
        klamm controller pause 1
        klamm controller resume 1""",
    "demo": "klamm demo failover --lines 20000",
    "doctor": "klamm doctor --minutes 10 --client billing",
    "down": "klamm down",
    "dump-log": "klamm dump-log .klamm/broker-1/data/orders-0/00000000000000000000.log",
    "fault": """
        klamm fault add Produce --topic orders --lose-response
        echo tea | klamm produce orders
        klamm fault list
        klamm fault clear""",
    "features": """
        klamm features describe
        klamm features upgrade --dry-run""",
    "groups": """
        klamm groups list
        klamm groups describe billing
        klamm groups reset-offsets billing -t orders --to-earliest --execute""",
    "logs": "klamm logs broker-2 --last 20",
    "migrate": """
        klamm migrate plan --from kafka1:9092
        klamm migrate copy --from kafka1:9092 --once
        klamm migrate verify --from kafka1:9092""",
    "node": """
        klamm node sample node --id 1 --hosts 10.0.0.1,10.0.0.2,10.0.0.3
        klamm node sample systemd > klamm.service""",
    "partitions": """
        klamm partitions reassign orders --brokers 1,2,3 --execute --wait
        klamm partitions elect-leaders orders""",
    "produce": """
        echo '{"item": "tea"}' | klamm produce orders
        echo 'ann:{"item": "milk"}' | klamm produce orders --key-separator :""",
    "profile": """
        klamm profile create staging --bootstrap-servers one:9192,two:9192
        klamm topics list --profile staging
        klamm profile delete staging""",
    "queues": """
        klamm queues setup printers --topic labels --attempts 3
        klamm queues describe printers
        klamm queues dead-letters printers""",
    "quotas": """
        klamm quotas set --user shop producer_byte_rate=10MB
        klamm quotas list
        klamm quotas delete --user shop producer_byte_rate""",
    "rebalance": """
        klamm rebalance    # only shows the plan
        klamm rebalance --execute --throttle 50MB""",
    "recover": """
        klamm down
        klamm recover --dry-run""",
    "registry": "klamm registry --port 8082",
    "requests": """
        echo tea | klamm produce orders
        klamm requests Produce --topic orders""",
    "reset": "klamm reset",
    "restore": """
        klamm backup backups/sunday
        klamm topics delete orders --yes
        klamm restore backups/sunday --topic orders""",
    "run": "klamm run --brokers 1 -- python -m pytest test_shop.py",
    "schemas": """
        echo '{"type": "record", "name": "Visit", "fields": []}' > visit.avsc
        klamm schemas register visits-value visit.avsc
        klamm schemas show visits-value""",
    "set-aside": "klamm set-aside list orders",
    "sink": "klamm sink orders ./lake --exit-at-end",
    "status": """
        klamm status
        klamm status --wait --timeout 60    # until the cluster is healthy""",
    "time": "klamm time advance 2h",
    "topics": """
        klamm topics create invoices --partitions 3 --config retention.ms=7d
        klamm topics describe invoices
        klamm topics delete invoices --yes""",
    "transactions": """
        klamm transactions list
        klamm transactions find-hanging""",
    "up": "klamm up --registry",
    "users": """
        klamm users set shop --password-file shop-password
        klamm users list
        klamm users delete shop --yes""",
    "verify": "klamm verify orders",
}


def add_examples(command: Any) -> None:
    """Ends the help of a command with its example, and that of each command in a group with its lines of it."""
    lines = [line.strip() for line in EXAMPLES.get(command.name, "").strip().splitlines()]
    command.epilog = _epilog(lines)
    for name, subcommand in getattr(command, "commands", {}).items():
        subcommand.epilog = _epilog([line for line in lines if line.split()[1:3] == [command.name, name]])


def _epilog(lines: list[str]) -> str | None:
    # The backspace keeps typer from joining the lines.
    return "\n  ".join(["\b\nExample:", *lines]) if lines else None
