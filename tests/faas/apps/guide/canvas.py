"""Signatures and workflows."""

from celery import chain, chord, group, signature
from celery.exceptions import ChordError
from celery.result import GroupResult

from .app import add, app, echo, ended, fail, get, note, notes, notes_until, program, raised
from .retrying import count


@app.task
def total(numbers, factor=1):
    return sum(numbers) * factor


@app.task
def record(*args, key):
    note(key, *args)
    return args[-1]


@app.task(ignore_result=True)
def quiet(x):
    return x + 1


@app.task
def call_back(callback, x):
    return signature(callback).delay(x).id


@program
def signature_runs_later():
    return get(add.s(1, 2).delay()), add.s(1, 2)(), get(add.signature((3, 4), countdown=0).apply_async())


@program
def partial_arguments():
    return get(echo.s("b", x=1).delay("a", y=2)), get(echo.si("b").delay("a"))


@program
def signature_fields():
    found = add.s(1, y=2).set(queue="mail")
    return found.task, found.args, found.kwargs, found.options, found["immutable"], found.clone([0]).args


@program
def signature_by_name():
    return get(signature("discovered", args=(2, 3)).delay()), get(app.signature(add.name, (1, 1)).delay())


@program
def signature_as_argument():
    return get(app.AsyncResult(get(call_back.delay(add.s(1) | add.s(10), 2))))


@program
def frozen_signature():
    frozen = add.s(1, 2)
    result = frozen.freeze()
    return frozen.delay().id == result.id, get(result)


@program
def chain_passes_results():
    return get(chain(add.s(1, 2), add.s(3), add.s(4))()), get((add.s(1) | add.s(2)).delay(10))


@program
def chain_has_parents():
    result = chain([add.s(1, 2), add.s(3), add.s(4)]).apply_async()
    return get(result), get(result.parent), get(result.parent.parent), result.parent.parent.parent


@program
def chain_of_immutable_steps_keeps_its_order():
    get(chain(record.si(number, key="steps") for number in range(6))())
    return notes("steps")


@program
def chain_stops_at_a_failure():
    result = (add.s(1, 2) | fail.s() | record.s(key="after a failure")).delay()
    return raised(get, result), ended(result).state, notes("after a failure")


@program
def chain_waits_for_retries():
    return get((add.s(1, 1) | count.s() | add.s(10)).delay())


@program
def chain_passes_an_ignored_result():
    return get((quiet.s(1) | add.s(10)).delay())


@program
def chain_grows():
    steps = add.s(0, 0)
    for number in range(3):
        steps |= add.s(number)
    return get(steps.delay())


@program
def link():
    result = add.apply_async((1, 2), link=[record.s(key="link"), record.si("fixed", key="other link")])
    return get(result), notes_until("link", 3), notes_until("other link", "fixed")


@program
def group_keeps_its_order():
    result = group(add.s(number, number) for number in range(8))()
    return get(result), len(result), result.ready(), result.successful(), result.completed_count()


@program
def group_with_partial_arguments():
    return get(group(add.s(1), add.s(2)).delay(10)), get(group([])())


@program
def group_with_a_failure():
    result = ended(group(add.s(1, 2), fail.s())())
    return result.failed(), result.completed_count(), raised(get, result), result.get(timeout=60, propagate=False)


@program
def group_of_chains_and_groups():
    return get(group(add.s(1, 1) | add.s(1), group(add.s(2, 2), add.s(3, 3)))())


@program
def group_is_restored():
    result = group(add.s(number, 1) for number in range(3))()
    result.save()
    return get(GroupResult.restore(result.id, app=app))


@program
def chord_collects():
    header = [add.s(number, number) for number in range(5)]
    return get(chord(header)(total.s())), get(chord([add.s(1, 2)], total.s(factor=2)).delay())


@program
def chord_with_an_empty_header():
    return get(chord([])(total.s()))


@program
def chord_with_a_failure():
    result = ended(chord([add.s(1, 2), fail.s()])(record.s(key="body")))
    try:
        return get(result)
    except ValueError:
        return isinstance(result.result, ChordError), notes("body")


@program
def group_within_a_chain():
    return get((add.s(1, 1) | group(add.s(1), add.s(2)) | total.s() | add.s(100)).delay())


@program
def chain_ends_with_a_group():
    return get((add.s(1, 1) | group(add.s(1), add.s(2))).delay())


@program
def eager_workflows():
    return (add.s(1, 2) | add.s(3)).apply().get(), chord([add.s(1, 2), add.s(3, 4)], total.s()).apply().get()
