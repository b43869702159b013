"""Settings and routing."""

from celery import Celery

from .app import app, get, program, raised


def queue_of(task):
    return task.request.delivery_info["routing_key"]


def quotient(x, y):
    return x // y


routed = app.task(queue_of, bind=True, name="guide.configuration.routed")
video = app.task(queue_of, bind=True, name="guide.configuration.video_encode")


@app.task(bind=True)
def unrouted(self, queue=None):
    return queue_of(self)


@app.task(bind=True)
def annotated(self):
    return self.max_retries


def route_by_argument(name, args, kwargs, options, task=None, **_):
    return {"queue": kwargs["queue"]} if name == unrouted.name and kwargs else None


def other_app(**options):
    return Celery("other", set_as_current=False, **options)


@program
def routes():
    return [get(task.delay()) for task in (routed, video, unrouted)]


@program
def router_function():
    return get(unrouted.delay(queue="video"))


@program
def call_overrides_the_route():
    return get(routed.apply_async(queue="video"))


@program
def annotations():
    return get(annotated.delay())


@program
def imports():
    return get(app.send_task("imported"))


@program
def reading_settings():
    conf = app.conf
    return conf.worker_concurrency, conf["shop_currency"], conf.get("absent", 1), raised(getattr, conf, "absent")


@program
def changes_override_the_source():
    other = other_app()
    other.config_from_object({"timezone": "Asia/Tokyo", "task_time_limit": 5})
    other.conf.update(timezone="Europe/Oslo")
    other.conf.task_default_queue = "default"
    return other.conf.timezone, other.conf.task_time_limit, other.conf.task_default_queue


@program
def namespace():
    class Settings:
        CELERY_TASK_SOFT_TIME_LIMIT = 30

    other = other_app()
    other.config_from_object(Settings, namespace="CELERY")
    return other.conf.task_soft_time_limit, other.task(quotient, shared=False).soft_time_limit


@program
def old_names():
    other = other_app()
    other.config_from_object({"CELERYD_TASK_TIME_LIMIT": 9, "CELERY_DEFAULT_QUEUE": "old", "CELERY_ALWAYS_EAGER": True})
    return other.conf.task_time_limit, other.conf.task_default_queue, other.conf.task_always_eager


@program
def always_eager():
    other = other_app()
    other.conf.update(task_always_eager=True, task_eager_propagates=True)
    divide = other.task(quotient, shared=False)
    return divide.delay(6, 2).result, raised(divide.delay, 1, 0), (divide.s(8, 2) | divide.s(2)).delay().get()


@program
def base_class_is_assigned_after_the_tasks():
    other = other_app()
    task = other.task(quotient, shared=False)

    class InContext(other.Task):
        def __call__(self, *args):
            return "in context", self.run(*args)

    other.Task = InContext
    return task.apply((6, 2)).get()
