"""The results of other tasks that a task takes as arguments.

A pickle refers to input number i with the persistent ID ("ringwise.input", i).
"""

from __future__ import annotations

import os
from typing import Any

from . import data
from .pickling import Unloadable, loads, why_unloadable
from .records import Task

KIND = "ringwise.input"


class Reader(data.Reader):
    """Loads a task's arguments. Each input is unpickled once, however often it is used."""

    def __init__(self, task: Task, folder: str, payload: bytes | None = None) -> None:
        super().__init__(payload or task.payload, [os.path.join(folder, name) for name in task.data])
        self.inputs, self.folder = task.inputs, folder
        self.values: dict[int, Any] = {}

    def persistent_load(self, id: Any) -> Any:
        return self.input(id[1]) if id[0] == KIND else super().persistent_load(id)

    def input(self, number: Any) -> Any:
        if type(number) is not int or not 0 <= number < len(self.inputs):
            raise Unloadable(f"they refer to input {number!r}, but the task has {len(self.inputs)} inputs")
        if number not in self.values:
            try:
                self.values[number] = self.unpickle(*self.inputs[number])
            except Exception as error:
                raise Unloadable(f"input {number}: {why_unloadable(error)}") from error
        return self.values[number]

    def unpickle(self, payload: Any, hashes: list[str]) -> Any:
        if not payload:  # The pickle is so large that it is stored in a file. The last hash is the file's name.
            *hashes, name = hashes
            with open(os.path.join(self.folder, name), "rb") as file:
                payload = file.read()
        return data.loads(payload, self.folder, hashes) if hashes else loads(payload)
