"""GitHub's jobs get a Python that can run them, and a release publishes only what it has built with locked tools."""

import re
import shutil
import subprocess
import tomllib
from pathlib import Path
from typing import Any

import pytest
import yaml
from harness.repository import ROOT
from harness.samples import sample
from packaging.specifiers import SpecifierSet

WORKFLOWS = ROOT / ".github" / "workflows"
RELEASE = yaml.safe_load((WORKFLOWS / "release.yml").read_text())
ONLY_TEST = {"tests", "audit", "try-wheels"}
"""These may run any package, because nothing that they make is published."""
TRUSTED = {name: job for name, job in RELEASE["jobs"].items() if name not in ONLY_TEST}
JOBS = {
    f"{file.stem}/{name}": job
    for file in sorted(WORKFLOWS.iterdir())
    for name, job in yaml.safe_load(file.read_text())["jobs"].items()
}
NEEDS_PYTHON = re.compile(r"(?<![\w./-])(python[\d.]*|pip|make|\.ci/run)(?!\S)")


def python_versions(job: dict[str, Any], inputs: dict[str, str]) -> list[str]:
    """Returns the versions that a step with actions/setup-python installs, in any run of its job."""
    if "python-version-file" in inputs:
        return (ROOT / inputs["python-version-file"]).read_text().split()
    if from_matrix := re.fullmatch(r"\$\{\{ matrix\.(\w+) \}\}", inputs["python-version"]):
        return job["strategy"]["matrix"][from_matrix[1]]
    return inputs["python-version"].split()


@pytest.mark.job("workflows")
@pytest.mark.parametrize("job", JOBS.values(), ids=JOBS)
def test_a_job_sets_up_a_supported_python_before_it_needs_one(job: dict[str, Any]) -> None:
    """A runner's own Python is older than the project's, and actionlint does not know that."""
    supported = SpecifierSet(tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["requires-python"])
    versions: list[str] = []
    for step in job.get("steps", []):
        if step.get("uses", "").startswith("actions/setup-python@"):
            versions = python_versions(job, step["with"])
            assert [version for version in versions if version not in supported] == []
        elif command := NEEDS_PYTHON.search(step.get("run", "")):
            assert versions, f"{command[0]} would get the runner's own Python; use actions/setup-python first"


def test_every_action_is_pinned_to_a_commit() -> None:
    used = [each for file in WORKFLOWS.iterdir() for each in re.findall(r"uses: (\S+)", file.read_text())]
    assert used and [each for each in used if not re.fullmatch(r"\./\S+|\S+@[0-9a-f]{40}", each)] == []


def test_jobs_that_only_test_have_no_outputs_and_no_permissions() -> None:
    assert RELEASE["permissions"] == {"contents": "read"}
    for name in ONLY_TEST:
        assert RELEASE["jobs"][name].keys().isdisjoint({"outputs", "permissions", "environment", "secrets"})


@pytest.mark.parametrize("job", TRUSTED.values(), ids=TRUSTED)
def test_a_release_takes_only_artifacts_that_it_names_and_compares(job: dict[str, Any]) -> None:
    steps = job["steps"]
    for place, step in enumerate(steps):
        if "download-artifact" in step.get("uses", ""):
            assert step["with"].keys() == {"name", "path"}
            check = steps[place + 1]
            assert check["run"] == f'test "$(cd {step["with"]["path"]} && sh -c "$DIGEST")" = "$EXPECTED"'
            [(maker, output)] = re.findall(r"needs\.(\S+)\.outputs\.(\S+)", check["env"]["EXPECTED"])
            assert maker in job["needs"] and output in TRUSTED[maker]["outputs"]


@pytest.mark.parametrize("job", TRUSTED.values(), ids=TRUSTED)
def test_a_release_is_built_with_locked_tools(job: dict[str, Any]) -> None:
    texts = [text for step in job["steps"] for text in (step.get("run", ""), *step.get("env", {}).values())]
    needs = {
        r"\binstall\b": r"pip install (--require-hashes|--no-index --no-build-isolation) ",
        r"-m build\b": "--no-isolation",
        r"\bmake ": "--assume-old",
    }
    for line in "\n".join(texts).splitlines():
        assert all(re.search(needed, line) for command, needed in needs.items() if re.search(command, line)), line
    if any("cibuildwheel" in text for text in texts):
        assert {"pip; args: --no-build-isolation", "*"} <= set(texts)


def test_the_image_and_the_chart_get_a_signature_their_provenance_and_their_contents() -> None:
    job = RELEASE["jobs"]["publish-image-and-chart"]
    assert job["permissions"] == dict.fromkeys(("packages", "attestations", "id-token"), "write")
    [signing] = [step for step in job["steps"] if "cosign sign" in step.get("run", "")]
    for variable, output in (("PUSHED_IMAGE", "image"), ("PUSHED_CHART", "chart")):
        assert f'"${variable}"' in signing["run"]
        assert signing["env"][variable].endswith(f"@${{{{ steps.push.outputs.{output} }}}}"), "a tag could be moved"

    attested = [step["with"] for step in job["steps"] if step.get("uses", "").startswith("actions/attest@")]
    subjects = {(re.findall(r"outputs\.(\w+)", step["subject-digest"])[0], step.get("sbom-path")) for step in attested}
    lists = {name: f"contents/{name}.spdx.json" for name in ("amd64", "arm64", "chart")}
    assert subjects == {("image", None), ("chart", None), *lists.items()}

    scanning = RELEASE["jobs"]["list-contents"]
    assert {step.get("with", {}).get("output-file") for step in scanning["steps"]} == {None, *lists.values()}
    assert "permissions" not in scanning


@pytest.mark.skipif(shutil.which("bash") is None, reason="there is no bash")
def test_the_page_verifies_what_the_workflow_signs(tmp_path: Path) -> None:
    stand_ins = 'cosign() { echo cosign "$@" >&2; }; gh() { echo gh "$@" >&2; }\n'
    script = stand_ins + sample("verify-release") + sample("verify-contents")
    calls = subprocess.run(["bash", "-euc", script], cwd=tmp_path, capture_output=True, text=True, check=True).stderr
    signer = "https://github.com/OWNER/NAME/.github/workflows/release.yml@refs/tags/v1.2.3"
    assert all(f"identity {signer}" in call for call in calls.splitlines())
    for artifact in ("ghcr.io/OWNER/NAME:1.2.3", "ghcr.io/OWNER/PATH/klamm:1.2.3"):
        assert f"cosign verify {artifact} " in calls
        assert f"gh attestation verify oci://{artifact} " in calls
    assert "oci://ghcr.io/OWNER/NAME:1.2.3-amd64 " in calls


@pytest.mark.skipif(shutil.which("shasum") is None, reason="there is no shasum")
def test_the_digest_notices_a_changed_a_renamed_and_an_added_file(tmp_path: Path) -> None:
    def digest() -> str:
        return subprocess.check_output(["sh", "-c", RELEASE["env"]["DIGEST"]], cwd=tmp_path, text=True).strip()

    (tmp_path / "a").write_text("1")
    seen = [digest()]
    assert re.fullmatch("[0-9a-f]{64}", seen[0]) and digest() == seen[0]
    for change in ("echo 2 > a", "mv a b", "touch c"):
        subprocess.run(["sh", "-c", change], cwd=tmp_path, check=True)
        seen.append(digest())
    assert len(set(seen)) == 4
