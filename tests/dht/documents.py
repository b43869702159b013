"""Generates the JSON documents of a web application, which compress about as well as real ones."""

import json
import random


class Documents(random.Random):
    def __init__(self):
        super().__init__(1)
        self.words = ["".join(self.choices("abcdefghijklmnopqrstuvwxyz", k=6)) for _ in range(300)]

    def row(self):
        return {
            "id": self.randrange(10**6),
            "title": " ".join(self.choices(self.words, k=4)),
            "status": "active",
            "created_at": f"2026-11-{self.randrange(10, 29)}T10:00:00Z",
            "author": {"name": self.choice(self.words), "verified": True},
        }

    def page(self, rows):
        """Returns about 160 bytes for each row."""
        return json.dumps([self.row() for _ in range(rows)])

    def event(self):
        """Returns a text that is short enough for the listpacks of Redis."""
        return json.dumps({"user": self.randrange(10**6), "action": "view", "page": self.choice(self.words)})
