"""An application whose tasks take and return large values."""

import ringwise

app = ringwise.App("archives", outage_timeout=60, show_arguments=True)


@app.task
def reverse(content):
    return content[::-1]


@app.task(bind=True)
def measure_again(self, content, change=None):
    if not self.request.retries:
        changes = {None: None, "shorten": [content[:3]], "extend": [content + content[:1]]}
        raise self.retry(changes[change], countdown=0)
    return len(content)
