"""Tasks that change the scope of Sentry's SDK, which appends its events to a file."""

import asyncio
import json
import os

import ringwise
import sentry_sdk


def record(event, _hint):
    with open("events", "a") as file:
        print(json.dumps(event), file=file)
    return event


class NoTransport(sentry_sdk.Transport):
    def capture_envelope(self, envelope):
        pass


sentry_sdk.init(transport=NoTransport, before_send=record, auto_enabling_integrations=False, release="1")
sentry_sdk.set_tag("site", "shop")
app = ringwise.App("tenants")


@app.task
def serve(user, fails):
    if user:
        sentry_sdk.set_user({"id": user})
        sentry_sdk.set_tag("tenant", user)
        sentry_sdk.get_current_scope().set_extra("plan", user)
        sentry_sdk.add_breadcrumb(message=user)
    with sentry_sdk.start_span(name="SELECT 1"):
        pass
    if fails:
        raise KeyError("no order")


@app.task
async def serve_async(user, fails):
    await asyncio.sleep(0)
    serve(user, fails)


@app.task
def crash():
    os._exit(1)
