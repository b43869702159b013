"""An application with slow requests, WebSockets and Celery tasks. It records the progress of each task as a file."""

import os
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from celery import Celery

celery = Celery(broker=os.environ["BROKER"])


def work(name: str, seconds: float) -> None:
    Path(f"{name}.begun").touch()
    time.sleep(seconds)
    Path(f"{name}.done").touch()


task = celery.task(work)


def application(request: dict[str, Any], respond: Callable[..., object]) -> list[bytes]:
    match request["PATH_INFO"].split("/")[1:]:
        case ["task", name, seconds]:
            task.delay(name, float(seconds))
        case ["slow", name, seconds]:
            work(name, float(seconds))
        case ["socket"]:
            tunnel = request["gunicorn.socket"]
            tunnel.sendall(b"HTTP/1.1 101 OK\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n")
            tunnel.recv(1)
    respond("200 OK", [("Content-Length", "2")])
    return [b"ok"]
