"""The project's own tests, which run in the eager mode."""

from unittest import mock

from django.test import TestCase

from webshop import tasks
from webshop.models import Note, notes


class Tasks(TestCase):
    def test_retries(self):
        result = tasks.charge.delay("visa", 2)
        self.assertEqual(notes("visa"), [f"attempt {number} of {result.id}" for number in range(3)])
        self.assertEqual(result.get(), "charged visa")

    def test_failure(self):
        result = tasks.charge.delay("amex", 3)
        self.assertRaisesMessage(ConnectionError, "no answer for amex", result.get)

    def test_task_sees_the_transaction(self):
        Note.objects.create(topic="approval")
        self.assertEqual(tasks.export.delay(3).get(), "exported 3 pages")

    def test_cleanup(self):
        with mock.patch.object(tasks, "time", **{"sleep.side_effect": tasks.SoftTimeLimitExceeded}):
            self.assertEqual(tasks.render.delay().get(), "gave up")
        self.assertEqual(notes("render"), ["cleaned up"])

    def test_delay_is_skipped(self):
        result = tasks.remind.apply_async(["Ada"], countdown=30 * 86400)
        self.assertEqual(result.get(), "billing: remind, après/30 days for Ada")

    def test_submission_waits_for_the_commit(self):
        with self.captureOnCommitCallbacks(execute=True):
            tasks.count_stock.delay_on_commit("cellar")
            self.assertEqual(notes("cellar"), [])
        self.assertEqual(len(notes("cellar")), 1)
