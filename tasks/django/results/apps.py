from django.apps import AppConfig


class ResultsConfig(AppConfig):
    name, label = "klamm.tasks.django.results", "klamm_results"
