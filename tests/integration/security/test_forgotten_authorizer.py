"""Real processes refuse to ignore stored ACLs by mistake. The simulator has the cases that depend on timing."""

from pathlib import Path

import pytest
from klamm.client import AccessControlEntry, Admin, Operation, PatternType, Permission, ResourceType
from klamm.deploy.local import LocalCluster
from klamm.deploy.machine.errors import DeployError
from klamm.node.security.authorization import STANDARD_AUTHORIZER

LINE = "authorizer.class.name"
CHECKED = {LINE: STANDARD_AUTHORIZER, "super.users": "User:ANONYMOUS"}
ACL = AccessControlEntry(
    ResourceType.TOPIC, PatternType.LITERAL, "orders", "User:shop", "*", Operation.READ, Permission.ALLOW
)


@pytest.mark.parametrize("combined", [True, False])
def test_a_cluster_with_acls_starts_only_if_its_files_say_what_to_do_with_them(combined: bool, tmp_path: Path) -> None:
    def cluster_with(settings: dict[str, str]) -> LocalCluster:
        return LocalCluster(1, 1, combined=combined, data_folder=tmp_path, settings=settings, spare=False)

    with cluster_with(CHECKED) as cluster, Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        admin.create_acls([ACL])
    with pytest.raises(DeployError, match=f"{LINE}=none"), cluster_with({LINE: "", "super.users": "User:ANONYMOUS"}):
        pass
    logs = [log for spec in cluster.layout.nodes if "the cluster has ACLs, but" in (log := spec.log_path.read_text())]
    assert logs
    for log in logs:
        assert "the cluster has ACLs, but" in log.splitlines()[-1]
        assert "every client may do everything" not in log
    with cluster_with({LINE: "none"}) as cluster:
        assert cluster.describe().healthy
    with cluster_with(CHECKED) as cluster, Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        assert admin.describe_acls() == [ACL]
