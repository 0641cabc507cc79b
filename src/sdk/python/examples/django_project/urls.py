"""The route that xcron calls. It is exempt from CSRF checks."""

import os

from django.urls import path
from shop.orders import timers

import xcron
from xcron.django import callback

receiver = xcron.Receiver(os.environ["WEBHOOK_SECRET"])
urlpatterns = [path("xcron/timers", callback(receiver)(timers.receive))]
