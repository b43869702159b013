"""Functions that whoever runs the functions of strangers must live with. Each imports what it uses."""


def leave():
    import os

    os._exit(7)


def endless():
    while True:
        pass


def eat():
    held = []
    while True:
        held.append(bytearray(50_000_000))


def fork():
    import os

    while True:
        os.fork()


def speak():
    while True:
        print("x" * 1000)


def close():
    import os

    os.closerange(0, 4096)
