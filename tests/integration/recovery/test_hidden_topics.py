"""`klamm migrate plan` fails if its user may not describe all chosen topics of the source."""

from contextlib import closing

from klamm.deploy.local import LocalCluster
from klamm.kafka_client.client_settings import ClientSettings
from klamm.migration.hidden_topics import review_hidden_topics
from klamm.migration.source import Source
from klamm.migration.survey import Migration, Selection
from klamm.migration.target import Target
from klamm.proto.access_control import AccessControlEntry, Operation, PatternType, Permission, ResourceType

AUTHORIZER = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "allow.everyone.if.no.acl.found": "true",
}


def may_describe(user: str, name: str, pattern_type: PatternType) -> AccessControlEntry:
    return AccessControlEntry(
        ResourceType.TOPIC, pattern_type, name, f"User:{user}", "*", Operation.DESCRIBE, Permission.ALLOW
    )


def test_the_plan_names_the_topics_that_may_be_hidden() -> None:
    with (
        LocalCluster(1, 1, combined=True, broker_config=AUTHORIZER, controller_config=AUTHORIZER) as cluster,
        closing(Source(ClientSettings.at(cluster.kafka_bootstrap_servers, {}))) as source,
        closing(Target(cluster.bootstrap_servers)) as target,
    ):

        def problems(selection: Selection) -> str:
            return "".join(review_hidden_topics(Migration(source, target, selection)).problems)

        assert not problems(Selection())
        target.admin.create_acls([may_describe("ann", "pay-", PatternType.PREFIXED)])
        assert "may not describe topics named pay-*," in problems(Selection())
        assert not problems(Selection(excluded=["pay-*"]))

        for_shop = may_describe("ANONYMOUS", "shop-", PatternType.PREFIXED)
        target.admin.create_acls([may_describe("ann", "*", PatternType.LITERAL), for_shop])
        assert "may not describe every topic" in problems(Selection())
        assert not problems(Selection(["shop-*"]))
        assert not target.admin.list_topics(), "asking for a name creates no topic"
