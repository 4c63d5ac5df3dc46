"""The console warns before visitors lock themselves out of the ACLs. It needs Chromium."""

from harness.console_tab import console_tab, needs_chromium
from klamm.deploy.local import LocalCluster
from klamm.deploy.machine.client_settings import settings_path
from playwright.sync_api import expect

pytestmark = needs_chromium

WARNING = "your own permission to change rules"


def test_removing_or_denying_the_own_permission_has_a_warning(tmp_path):
    with LocalCluster(brokers=1, controllers=1, secure=True) as cluster:
        cluster.add_user("billing")
        cluster.allow("billing", "alter")
        cluster.allow("app", "alter", "describe_configs")
        login = str(settings_path(cluster.data_folder, "klamm", "app"))
        with console_tab(tmp_path, "--bootstrap-servers", cluster.bootstrap_servers, KLAMM_CLIENT_CONFIG=login) as tab:
            page = tab.open("/access")
            dialog = page.get_by_role("dialog")
            for rule, warnings in (("app allow alter", 1), ("app allow describe", 0), ("billing allow alter", 0)):
                page.get_by_role("row", name=f"User:{rule}").get_by_role("button", name="Remove…").click()
                expect(dialog).to_contain_text("stops applying")
                expect(dialog.get_by_text(WARNING)).to_have_count(warnings)
                dialog.get_by_role("button", name="Cancel").click()

            page.get_by_role("button", name="Add a rule…").click()
            dialog.get_by_label("Principal").fill("User:*")
            dialog.locator("[name=permission]").select_option("DENY")
            dialog.locator("[name=resource_type]").select_option("CLUSTER")
            dialog.get_by_role("button", name="Add the rule").click()
            expect(page.locator("#question")).to_contain_text(WARNING)
            expect(page.locator("#question")).not_to_contain_text("records")
            page.get_by_role("link", name="Cancel").click()
            expect(tab.open("/access").locator(".badge", has_text="deny")).to_have_count(0)
