"""Uses every task through the workers, and returns what a caller observes."""

import collections

from support.waiting import until

from webshop import tasks
from webshop.models import Note, notes


def outcome(result):
    until(result.ready, "the task to end")
    return repr(result.info) if isinstance(result.info, Exception) else result.get()


def charge(card, failures):
    result = tasks.charge.delay(card, failures)
    return [outcome(result), *(note.replace(result.id, "ID") for note in notes(card))]


def render():
    # After a stall, the limit may expire outside the task's `sleep`. Such a run shows nothing about `finally`.
    until(lambda: outcome(tasks.render.delay()) == "gave up", "the task to catch its soft time limit")
    return notes("render")[-1:]


def run():
    seen = {}
    delayed = tasks.remind.apply_async(["Grace"], countdown=30 * 86400)
    export = tasks.export.delay(3)
    until(lambda: export.state == "PROGRESS", "the progress")
    seen["progress"] = export.info

    # The export occupies the main worker, so only the worker of the mail could take this task now.
    unrouted = tasks.locate.delay()
    mails = [outcome(tasks.locate.apply_async(queue="mail")) for _ in range(5)]
    Note.objects.create(topic="approval")
    seen["export"] = outcome(export)
    seen["workers"] = [place["worker"] for place in [outcome(unrouted), *mails]]
    seen["tasks per process"] = list(collections.Counter(place["pid"] for place in mails).values())

    seen["retries"] = charge("visa", 2)
    seen["too many retries"] = charge("amex", 3)
    seen["failure"] = outcome(tasks.refund.delay("diners"))
    seen["soft limit"] = render()
    seen["name"] = outcome(tasks.remind.delay("Ada"))
    until(lambda: len(notes("shelf")) >= 3, "three periodic tasks")
    seen["distinct occurrences"] = len(set(notes("shelf")[:3]))
    seen["delayed task has run"] = delayed.ready()
    return seen
