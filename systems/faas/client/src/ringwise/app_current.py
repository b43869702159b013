"""The application to which shared tasks, signatures and `AsyncResult` refer."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from .app import App

latest: App | None = None
is_chosen = False


def get(user: str) -> App:
    """Returns the current application. `user` names the caller in the error."""
    if latest is None:
        raise RuntimeError(
            f"{user} needs an App: import the module that creates it, for example in the __init__.py of the project"
        )
    return latest


class CurrentApp:
    """Stands for the `App` on which `set_current` was called, or else for the one that was created last."""

    def _get_current_object(self) -> App:
        return get("current_app")

    def __getattr__(self, name: str) -> Any:
        if name.startswith("__"):  # Tools such as `inspect` probe every global variable of a module.
            raise AttributeError(name)
        return getattr(self._get_current_object(), name)

    def __setattr__(self, name: str, value: Any) -> None:
        setattr(self._get_current_object(), name, value)


current_app = CurrentApp()
