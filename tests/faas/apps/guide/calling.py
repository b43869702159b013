"""Defining and calling tasks."""

import datetime
import decimal
import enum
import time
import uuid
from unittest import mock

from celery import current_app, current_task, shared_task
from celery.exceptions import SoftTimeLimitExceeded
from celery.result import result_from_tuple
from celery.utils import uuid as new_id

from .app import add, app, echo, ended, get, note, notes_until, program, raised


class Colour(str, enum.Enum):
    RED = "red"


@shared_task
def shared(x):
    return x, current_app.main


@app.task(bind=True)
def describe(self, *names, **kwargs):
    return [getattr(self.request, name) for name in names]


@app.task(bind=True)
def parent(self):
    return describe.delay("parent_id", "root_id").id


@app.task
def own_name():
    return current_task.name


@app.task
def now():
    return time.time()


@app.task
def sleep(seconds):
    try:
        time.sleep(seconds)
    except SoftTimeLimitExceeded:
        return "interrupted"


@app.task(ignore_result=True)
def ignored(key):
    note(key, "ran")
    return object()


@program
def delay():
    return get(add.delay(2, 3)), get(add.delay(x=2, y=5))


@program
def apply_async():
    return get(add.apply_async((2, 3))), get(add.apply_async(args=[2], kwargs={"y": 4}))


@program
def direct_call():
    return add(1, 2), add.run(3, 4), describe("id", "called_directly", "retries")


@program
def names():
    return add.name, add.__name__, shared.name, add.name in app.tasks, get(own_name.delay())


@program
def shared_task_finds_the_application():
    return get(shared.delay(4))


@program
def wrong_arguments():
    return raised(add.delay, 1), raised(add.delay, 1, 2, z=3), raised(add.apply_async, (1, 2, 3))


@program
def dict_as_args():
    return raised(echo.apply_async, {"x": 5}), raised(echo.apply_async, "x")


@program
def json_changes_tuples_and_keys():
    return get(echo.delay((1, (2, 3)), {1: None, None: 2.5}, colour=Colour.RED))


@program
def json_keeps_dates_and_decimals():
    return get(echo.delay(datetime.date(2030, 1, 2), decimal.Decimal("1.10"), uuid.UUID(int=7), b"\xff"))


@program
def countdown():
    start = time.time()
    return get(now.apply_async(countdown=1)) >= start + 0.9


@program
def eta():
    moment = app.now() + datetime.timedelta(seconds=1)
    return get(now.apply_async(eta=moment)) >= moment.timestamp() - 0.1


@program
def chosen_id():
    task_id = new_id()
    result = describe.apply_async(["id"], task_id=task_id)
    return result.id == task_id, get(result) == [task_id]


@program
def request():
    return get(describe.delay("task", "retries", "kwargs", "is_eager", "called_directly", "parent_id", "eta", a=1))


@program
def request_has_its_arguments():
    return get(describe.delay("args", "argsrepr", "kwargsrepr", a="b"))


@program
def headers():
    return get(describe.apply_async(["tenant", "headers"], headers={"tenant": "ada"}))


@program
def hidden_arguments():
    return get(describe.apply_async(["argsrepr"], argsrepr="(secret)"))


@program
def parent_and_root():
    first = parent.delay()
    return get(app.AsyncResult(get(first))) == [first.id, first.id]


@program
def options_of_the_broker():
    return get(add.apply_async((1, 2), retry=True, retry_policy={"max_retries": 1}, compression="zlib"))


@program
def soft_limit_of_one_call():
    return get(sleep.apply_async([600], soft_time_limit=1))


@program
def hard_limit():
    result = ended(sleep.apply_async([600], time_limit=1))
    return result.state, type(result.result).__name__


@program
def ignore_result():
    result = ignored.delay("ignored")
    return notes_until("ignored", "ran"), get(result), result.state


@program
def expires():
    past = app.now() - datetime.timedelta(seconds=1)
    results = [add.apply_async((1, 2), **each) for each in ({"expires": 600}, {"expires": 1, "countdown": 2})]
    results.append(add.apply_async((1, 2), expires=past))
    return [ended(result).state for result in results], raised(get, results[1])


@program
def revoke():
    result = sleep.apply_async([0], countdown=3)
    result.revoke()
    return ended(result).state, raised(get, result)


@program
def send_task():
    return get(app.send_task("discovered", (6,), {"y": 7})), get(app.send_task(add.name, [1, 2]))


@program
def send_task_keeps_the_time_limit():
    result = ended(app.send_task("discovered with a limit"))
    return result.state, raised(get, result)


@program
def expires_at_once():
    return ended(add.apply_async((1, 2), expires=0)).state


@app.task
def spawn():
    return add.delay(1, 2)


@program
def task_returns_a_handle():
    return get(result_from_tuple(get(spawn.delay()), app))


@program
def apply():
    result = add.apply((1, 2))
    return result.state, result.result, result.get(), describe.apply(["is_eager"]).get()


@program
def mocked_run():
    with mock.patch.object(add, "run", return_value="mocked"):
        return add(1, 2)
