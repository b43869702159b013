"""An application whose periodic task appends its ID and arguments to the file `ticks`."""

import json
import os

import ringwise

app = ringwise.App("clockwork")


@ringwise.shared_task
def tick(*args, **kwargs):
    with open("ticks", "a") as file:
        file.write(json.dumps([os.environ["FAAS_TASK_ID"], args, kwargs]) + "\n")


for entry in json.loads(os.environ["SCHEDULES"]):
    app.add_periodic_task(**{"task": tick, **entry})
