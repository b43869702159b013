"""`python -m ringwise [URL]`: prints the version and checks that a service responds."""

from __future__ import annotations

import sys

from . import Client, ServiceError, __version__


def main() -> int:
    """Returns the exit status, which is 0 if a service responds."""
    print(f"ringwise {__version__}, Python {sys.version.split()[0]}")
    try:
        client = Client(*sys.argv[1:2])
        summary = client.service()
    except (ServiceError, ValueError) as error:
        print(error)
        return 1
    print(
        f"faas {summary.get('version')} answers at {client._service.current.url}: {summary.get('slots')} worker slots"
    )
    return 0


if __name__ == "__main__":
    sys.exit(main())
