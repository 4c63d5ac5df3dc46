"""The fixtures of the cases that run inside the site."""

import pytest
from klamm.tasks.django import KlammBackend


@pytest.fixture
def queue(klamm, settings):
    settings.TASKS = {"default": {"BACKEND": "klamm.tasks.django.KlammBackend"}}  # setting up a queue takes time
    return klamm.queue("default", attempts=3)


@pytest.fixture(params=[True, False], ids=["results", "no-results"])
def has_results(request, monkeypatch):
    monkeypatch.setattr(KlammBackend, "supports_get_result", request.param)
    return request.param
