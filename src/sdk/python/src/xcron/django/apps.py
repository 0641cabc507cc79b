"""With "xcron.django" in INSTALLED_APPS, `migrate` creates the tables of timers and the SQL store."""

from django.apps import AppConfig


class XcronConfig(AppConfig):
    name = "xcron.django"
    label = "xcron"
