"""Programs that work on Celery, and that faas refuses with advice."""

import datetime

from celery import Celery

from .app import add, app, ended, fail, get, program


@program
def link_error():
    return ended(fail.apply_async(link_error=add.si(1, 2))).state


@program
def chunks():
    return get(add.chunks([(1, 2), (3, 4)], 1)())


@program
def countdown_of_a_later_step():
    return get((add.s(1, 2) | add.s(3).set(countdown=1)).delay())


@app.task(bind=True)
def end_chain(self):
    self.request.chain = None


@program
def chain_that_a_step_ends():
    return get((end_chain.s() | add.si(1, 2)).delay().parent)


@program
def forget():
    return ended(add.delay(1, 2)).forget()


@program
def id_that_is_no_uuid():
    return get(add.apply_async((1, 2), task_id="order-7"))


@program
def eta_without_a_time_zone():
    return get(add.apply_async((1, 2), eta=datetime.datetime.fromisoformat("2020-01-01")))


@program
def rate_limit_of_an_unknown_task():
    return get(app.send_task("discovered with a rate"))


@program
def task_of_an_application_with_another_name():
    caller = Celery("caller", broker=app.conf.broker_url, backend=app.conf.result_backend, set_as_current=False)
    return get(caller.send_task("discovered", [2]))


@program
def memory_limit():
    Celery("other", set_as_current=False).conf.worker_max_memory_per_child = 100_000


@program
def signal_for_received_tasks():
    from celery.signals import task_received

    return task_received.name


@program
def early_acknowledgement():
    Celery("other", set_as_current=False).conf.task_acks_late = False
