from django.apps import AppConfig


class ResultsConfig(AppConfig):
    name = "klamm.tasks.django.results"
    label = "klamm_results"
    verbose_name = "Background tasks"
