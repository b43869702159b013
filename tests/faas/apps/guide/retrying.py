"""Retries."""

from celery.exceptions import MaxRetriesExceededError

from .app import app, get, note, notes, program, raised, until


@app.task(bind=True, max_retries=2)
def count(self, wanted, error=False):
    if self.request.retries < wanted:
        raise self.retry(countdown=0, exc=ConnectionError("busy") if error else None)
    return self.request.retries


@app.task(bind=True)
def send(self, key, recipients):
    while recipients:
        if len(recipients) == 2 and not self.request.retries:
            raise self.retry(countdown=0)
        note(key, recipients.pop(0))


@app.task(bind=True)
def grow(self, text, suffix=""):
    if len(text) < 3:
        raise self.retry(args=[text + "a"], kwargs={"suffix": "!"}, countdown=0)
    return text + suffix


@app.task(
    autoretry_for=(OSError,), dont_autoretry_for=(PermissionError,), retry_kwargs={"max_retries": 2, "countdown": 0}
)
def automatic(key, seen):
    seen.append(len(seen))
    note(key, seen)
    raise PermissionError() if key == "forbidden" else ConnectionError()


@app.task(bind=True, max_retries=1)
def give_up(self):
    try:
        raise self.retry(countdown=0)
    except MaxRetriesExceededError:
        return "gave up"


@app.task(bind=True)
def postpone(self):
    if not self.request.retries:
        raise self.retry(countdown=4)


@program
def retry():
    return get(count.delay(2))


@program
def too_many_retries():
    return raised(get, count.delay(3)), raised(get, count.delay(3, error=True)), get(give_up.delay())


@program
def retry_has_the_changed_arguments():
    get(send.delay("mail", ["first", "second", "third"]))
    return notes("mail")


@program
def retry_with_other_arguments():
    return get(grow.delay("b"))


@program
def autoretry():
    return [(raised(get, automatic.delay(key, [])), notes(key)) for key in ("unreachable", "forbidden")]


@program
def state_between_attempts():
    result = postpone.delay()
    return until(lambda: result.state == "RETRY"), result.ready()


@program
def eager_retry():
    send.apply(["eager mail", ["first", "second", "third"]])
    return notes("eager mail"), count.apply([2]).get()
