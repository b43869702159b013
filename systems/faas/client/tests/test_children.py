"""Tasks that a child process submits reach the service, regardless of how the child is started or ended."""

import ringwise

PROGRAM = """
    import multiprocessing, os

    def submit(_=None):
        client.submit(abs, -1)
        client.map(abs, range(4))

    def with_callback():
        client.submit(abs, -2).add_done_callback(lambda future: print(future.result(), flush=True))

    if __name__ == "__main__":
        parents = client.function(abs, delay=3600).submit(0)
        for method in ("fork", "spawn"):
            context = multiprocessing.get_context(method)
            for target in (submit, with_callback):
                child = context.Process(target=target)
                child.start()
                child.join()
            with context.Pool(1) as pool:
                pool.map(submit, range(2))
        if os.fork() == 0:
            with client:  # It does not wait for the parent's future.
                try:
                    parents.result()
                except RuntimeError:
                    print(parents.cancel(), flush=True)
            os._exit(0)
        os.wait()
        if os.fork() == 0:
            submit()
            os._exit(0)
        os.wait()
        print(parents.cancel())
"""


def test_no_task_of_a_child_is_dropped(start, run_script):
    url = start().url
    assert run_script(url, PROGRAM).split() == ["2", "2", "False", "True"]
    assert ringwise.Client(url).service()["tasks"]["accepted"] == 1 + 2 * (5 + 1 + 10) + 5
