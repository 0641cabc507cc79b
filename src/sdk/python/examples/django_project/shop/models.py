"""The shop's model.

Add "xcron.django" and "shop" to INSTALLED_APPS, and the host of APP_URL to ALLOWED_HOSTS. Then run
`manage.py makemigrations shop` and `manage.py migrate`.
"""

from django.db import models


class Order(models.Model):
    state = models.CharField(max_length=16, default="unpaid")
