"""A Flask application whose tasks run on Celery if BROKER is set, and otherwise on faas."""

import os
import time
from pathlib import Path

import flask

VERSION = 1
web = flask.Flask(__name__)
web.config["CURRENCY"] = os.environ["CURRENCY"]

if broker := os.environ.get("BROKER"):
    import celery

    class FlaskTask(celery.Task):
        def __call__(self, *args, **kwargs):
            with web.app_context():
                return self.run(*args, **kwargs)

    app = celery.Celery("invoices", broker=broker, backend=broker, task_cls=FlaskTask)
    app.conf.result_backend_transport_options = {"retry_policy": {"max_retries": 1}}
    find = app.AsyncResult
else:
    import ringwise

    app = ringwise.App("invoices")
    app.around_task(web.app_context)
    find = app.result


@app.task
def write_invoice(name):
    with open(f"files/{name}.starts", "a") as file:
        file.write("x")
    while Path(f"hold-{name}").exists():
        time.sleep(0.01)
    if name == "invalid":
        raise ValueError(name)
    text = f"{flask.current_app.config['CURRENCY']} {VERSION}"
    Path(f"files/{name}").write_text(text)
    return text


@web.post("/<name>")
def submit(name):
    return write_invoice.delay(name).id


@web.get("/<task_id>")
def result(task_id):
    try:
        return find(task_id).get()
    except ValueError as error:
        return repr(error)


@web.get("/")
def health():
    return "ok"
