"""The example's settings, without a database and results."""

INSTALLED_APPS = ["klamm.tasks.django", "mails"]
TASKS = {"default": {"BACKEND": "klamm.tasks.django.KlammBackend"}}

MAILERS = {"default": {"BACKEND": "django.core.mail.backends.console.EmailBackend"}}
ROOT_URLCONF = "urls"
ALLOWED_HOSTS = ["127.0.0.1", "localhost"]
SECRET_KEY = "only for this example"
