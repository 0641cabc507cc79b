"""Django's `TestCase` never commits, so a real callback could not see the test's timers.

`offline` stops the SDK from contacting xcron, and fires a timer on request. It works in the other frameworks too.
"""

from django.test import TestCase

from xcron.testing import offline

from .orders import DB, pay, place, timers


class OrderTest(TestCase):
    databases = {DB}

    def test_a_released_order_cannot_be_paid(self):
        fire = self.enterContext(offline(timers))
        order = place()
        self.assertTrue(fire(f"order-{order}"))
        self.assertFalse(pay(order))
