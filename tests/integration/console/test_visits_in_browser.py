"""What a visit must survive in a real browser: many tabs, Back, a new password and Ctrl-C. It needs Chromium."""

import json
import signal
from urllib.parse import urljoin

import pytest
from harness.console_process import CHROMIUM, check_fits, chromium, running_console, visit
from harness.waiting import WAIT_S
from klamm.client import Admin, Producer
from klamm.client.environment import REGISTRY_KEY
from klamm.deploy.local import LocalCluster
from klamm.proto.access_control import (
    CLUSTER_NAME,
    AccessControlEntry,
    Operation,
    PatternType,
    Permission,
    ResourceType,
)
from klamm.schemas.registry_client import RegistryClient, RegistrySettings
from playwright.sync_api import expect

pytestmark = pytest.mark.skipif(CHROMIUM is None, reason="Chromium is not installed")


@pytest.fixture(scope="module")
def cluster():
    with LocalCluster(1, 1, combined=True, spare=False, registry=True) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def secure_cluster():
    with LocalCluster(1, 1, combined=True, spare=False, secure=True, registry=True) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def browser():
    with chromium() as browser:
        yield browser


def options_for(cluster):
    return "--bootstrap-servers", cluster.bootstrap_servers, "--registry-url", cluster.registry_url


@pytest.fixture(scope="module")
def console(cluster, tmp_path_factory):
    with running_console(tmp_path_factory.mktemp("visits"), *options_for(cluster)) as console:
        yield console


@pytest.fixture
def page(browser, console):
    with visit(browser, console.address) as page:
        yield page


def avro(*names):
    fields = [{"name": name, "type": "int", "default": 0} for name in names]
    return json.dumps({"type": "record", "name": "Order", "fields": fields})


def check_schema(page, subject, text):
    page.goto(urljoin(page.url, "schemas"))
    page.get_by_text("Register a schema").first.click()
    page.get_by_label("Subject", exact=True).fill(subject)
    page.locator("textarea[name=schema]").fill(text)
    page.get_by_role("button", name="Check").click()
    expect(page.get_by_text("would be the first version")).to_be_visible()


def test_the_schema_on_the_screen_is_registered(page, cluster):
    home = page.url
    check_schema(page, "edited", avro("checked"))
    check_fits(page, "trial")
    schema = page.locator("textarea[name=schema]")
    schema.fill("{ no schema")
    page.get_by_role("button", name="Register this schema").click()
    expect(page.locator("#notice")).to_contain_text("Nothing was changed")
    expect(schema).to_have_value("{ no schema")
    schema.fill(avro("checked"))
    page.get_by_role("button", name="Check").click()
    expect(page.get_by_text("would be the first version")).to_be_visible()
    schema.fill(avro("edited"))
    page.get_by_role("button", name="Register this schema").click()
    expect(page.locator("#notice")).to_contain_text("The schema is registered")
    stored = RegistryClient(RegistrySettings(url=cluster.registry_url)).get("/subjects/edited/versions/latest")
    assert (stored["version"], json.loads(stored["schema"])) == (1, json.loads(avro("edited")))

    page.goto(f"{home}schemas/subject?name=edited")
    name, text = (page.locator(f".schema .{kind}").first for kind in ("name", "text"))
    expect(name).to_have_text('"type"')
    assert (
        len({part.evaluate("part => getComputedStyle(part).color") for part in (name, text, page.locator("h1"))}) == 3
    )
    check_fits(page, "subject")


def test_back_after_registering_shows_the_draft(page):
    check_schema(page, "back", avro("first"))
    page.get_by_role("button", name="Register this schema").click()
    expect(page.locator("#notice")).to_contain_text("The schema is registered")
    page.go_back()
    expect(page.locator("textarea[name=schema]")).to_have_value(avro("first"))


def test_the_rules_are_a_page(page):
    page.goto(f"{page.url}learn")
    page.get_by_role("link", name="The full list of rules").click()
    assert page.get_by_role("heading", level=1).all_inner_texts() == ["The rules that keep records safe"]
    check_fits(page, "rules")
    page.get_by_role("link", name="rule 3", exact=True).first.click()
    expect(page.get_by_role("heading", name="Rule 3", exact=True)).to_be_in_viewport()
    targets = page.locator("main a[href^='#']").evaluate_all("links => links.map((link) => link.hash.slice(1))")
    assert set(targets) <= set(page.locator("[id]").evaluate_all("parts => parts.map((part) => part.id)"))
    assert not page.locator("main a[href*='.md']").count()
    page.goto(urljoin(page.url, "../security/access"))
    assert "<!--" not in page.locator("main").inner_text()
    check_fits(page, "access-guide")


@pytest.mark.parametrize(("path", "sign"), [("", "tabs-0"), ("topics/tabs/messages?live=on", "Live: on")])
def test_six_live_tabs_do_not_block_the_console(page, cluster, path, sign):
    """A browser opens at most six connections to one server."""
    home = page.url
    with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
        producer.send("tabs", b"record").get()
    page.goto(f"{home}learn")
    for _ in range(6):
        tab = page.context.new_page()
        tab.goto(home + path)
        expect(tab.locator("main")).to_contain_text(sign)
    assert page.goto(f"{home}topics").ok


def test_ctrl_c_ends_the_console_quietly(browser, cluster, tmp_path):
    with running_console(tmp_path, *options_for(cluster)) as console, visit(browser, console.address) as page:
        expect(page.locator(".node").first).to_be_visible()
        console.process.send_signal(signal.SIGINT)
        console.process.wait(WAIT_S)
        expect(page.locator("#problem")).to_contain_text("The console does not answer")
    assert not console.errors.read_text().strip()


@pytest.mark.parametrize("with_login", [False, True])
def test_a_visit_goes_on_with_its_new_password(browser, secure_cluster, tmp_path, with_login):
    user = "visitor" if with_login else "owner"
    old_password = secure_cluster.add_user(user)
    right = AccessControlEntry(
        resource_type=ResourceType.CLUSTER,
        pattern_type=PatternType.LITERAL,
        name=CLUSTER_NAME,
        principal=f"User:{user}",
        host="*",
        operation=Operation.ALL,
        permission=Permission.ALLOW,
    )
    with Admin(**secure_cluster.client_settings("klamm", "admin")) as admin:
        admin.create_acls([right])
    settings = secure_cluster.client_settings("klamm", user) | {REGISTRY_KEY: secure_cluster.registry_url}
    file = tmp_path / "client.properties"
    file.write_text("".join(f"{key}={value}\n" for key, value in settings.items() if key != "bootstrap_servers"))
    options = (*options_for(secure_cluster), *["--login"] * with_login)
    with (
        running_console(tmp_path, *options, KLAMM_CLIENT_CONFIG=str(file)) as console,
        visit(browser, console.address) as page,
    ):
        if with_login:
            check_fits(page, "login")
            page.get_by_label("User").fill(user)
            page.get_by_label("Password").fill(old_password)
            page.get_by_role("button", name="Log in").click()
        expect(page.locator(".node").first).to_be_visible()
        home = page.url
        for password in ("a new password", old_password):
            page.goto(f"{home}access")
            page.get_by_text("Add a user").first.click()
            form = page.locator("form[action$='/access/users']")
            form.locator("[name=user]").fill(user)
            form.locator("[name=password]").fill(password)
            form.get_by_role("button", name="Save").click()
            expect(page.locator("#notice")).to_be_visible()
            assert page.locator("#notice").inner_text().startswith(f"{user} can log in with the new password")
            assert page.get_by_role("heading", level=1).inner_text() == "Access"
            for path in ("topics", "schemas"):
                assert (page.goto(home + path).status, page.url) == (200, home + path)
