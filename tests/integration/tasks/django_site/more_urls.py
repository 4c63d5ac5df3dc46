"""The example's URLs, and the admin."""

from django.contrib import admin
from django.urls import path
from urls import urlpatterns as example_patterns

urlpatterns = [*example_patterns, path("admin/", admin.site.urls)]
