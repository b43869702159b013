"""An application whose periodic task appends its ID and arguments to the file `ticks`.

With the argument `gate`, the task then waits until that file exists.
"""

import json
import os
import time

import ringwise

app = ringwise.App("clockwork")


@ringwise.shared_task
def tick(*args, **kwargs):
    with open("ticks", "a") as file:
        file.write(json.dumps([os.environ["FAAS_TASK_ID"], args, kwargs]) + "\n")
    while "gate" in kwargs and not os.path.exists(kwargs["gate"]):
        time.sleep(0.05)


for entry in json.loads(os.environ.get("SCHEDULES", "[]")):
    app.add_periodic_task(**{"task": tick, **entry})
