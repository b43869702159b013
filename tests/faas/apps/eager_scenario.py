"""Prints what shared tasks do in the eager mode of the library that the first argument names."""

import importlib
import json
import sys

library = importlib.import_module(sys.argv[1])
seen = []


@library.shared_task(bind=True, max_retries=2)
def stubborn(self, successful_retry):
    seen.append([self.request.retries, self.request.is_eager])
    if self.request.retries != successful_retry:
        raise self.retry(exc=KeyError("again"), countdown=3600)
    return self.request.id


@library.shared_task(autoretry_for=(OSError,), max_retries=1, retry_backoff=600)
def failing(kind):
    seen.append(kind)
    raise {"os": OSError, "value": ValueError}[kind]()


@library.shared_task(name="mutate")
def mutate(items):
    items.append(1)
    return items


def outcome(result):
    try:
        return result.get() == result.id
    except (KeyError, OSError, ValueError) as error:
        return type(error).__name__


if sys.argv[1] == "celery":
    app = library.Celery("shop", task_always_eager=True)
else:
    app = library.App("shop", task_always_eager=True)
items = []
results = [stubborn.delay(1), stubborn.delay(9), failing.delay("os"), failing.apply_async(["value"], countdown=3600)]
copied = [mutate.delay(items).get(), items]
print(json.dumps([[outcome(result) for result in results], seen, copied, mutate.app is app, "mutate" in app.tasks]))
