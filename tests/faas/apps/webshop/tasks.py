"""Only the imports differ between Celery and faas."""

import os
import time

from webshop.models import Note, notes

if "BROKER" in os.environ:
    from celery import current_task, shared_task
    from celery.exceptions import SoftTimeLimitExceeded
else:
    from ringwise import SoftTimeLimitExceeded, current_task, shared_task


@shared_task
def count_stock(place):
    Note.objects.create(topic=place, text=current_task.request.id)


@shared_task(bind=True, max_retries=2, default_retry_delay=0.01)
def charge(self, card, failures):
    Note.objects.create(topic=card, text=f"attempt {self.request.retries} of {self.request.id}")
    try:
        if self.request.retries < failures:
            raise ConnectionError(f"no answer for {card}")
    except ConnectionError as error:
        raise self.retry(exc=error)
    return f"charged {card}"


@shared_task(max_retries=2)
def refund(card):
    raise LookupError(f"no payment for {card}")


@shared_task(bind=True, time_limit=600)
def export(self, pages):
    self.update_state(state="PROGRESS", meta={"pages": pages})
    while not notes("approval"):
        time.sleep(0.05)
    return f"exported {pages} pages"


@shared_task(soft_time_limit=1, time_limit=600)
def render():
    try:
        time.sleep(600)
    except SoftTimeLimitExceeded:
        return "gave up"
    finally:
        Note.objects.create(topic="render", text="cleaned up")


@shared_task(name="billing: remind, après/30 days")
def remind(customer):
    return f"{current_task.name} for {customer}"


@shared_task
def locate():
    return {"worker": os.environ["WORKER"], "pid": os.getpid()}
