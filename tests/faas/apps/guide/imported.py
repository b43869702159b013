"""Only the worker imports this module, because of the setting `imports`."""

from .app import app


@app.task(name="imported")
def imported():
    return "found"
