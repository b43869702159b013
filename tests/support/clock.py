"""Gives chosen processes a wrong wall clock, through libfaketime. The machine's clock stays as it is."""

from pathlib import Path


class Clock:
    """The wall clock of the programs whose command begins with `under`. Their monotonic clock is not affected."""

    def __init__(self, folder: Path, offset: str = "+0") -> None:
        library = next(Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"), None)
        assert library, "libfaketime is missing here: apt-get install faketime"
        self.file = folder / "clock"
        self.under = [
            "env",
            f"LD_PRELOAD={library}",
            f"FAKETIME_TIMESTAMP_FILE={self.file}",
            "FAKETIME_NO_CACHE=1",
            "FAKETIME_DONT_FAKE_MONOTONIC=1",
            "NO_FAKE_STAT=1",
        ]
        self.set(offset)

    def set(self, offset: str) -> None:
        """Steps the clock to an offset from the real time, such as `+1h` or `-3d`."""
        draft = self.file.with_suffix(".new")
        draft.write_text(f"{offset}\n")
        draft.replace(self.file)
