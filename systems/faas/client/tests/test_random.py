"""Random number generators in tasks.

Global generators give different numbers in different tasks. A generator that the user has created keeps its state
between the tasks that run in the same slot (worker process).
"""

import random
import secrets

import pytest
import ringwise

LARGE = bytes(2 << 20)


@pytest.fixture
def one_slot(start):
    with ringwise.Client(start("--store", "memory", workers=1).url) as client:
        yield client


def draws(client, draw, count=6):
    """Calls `draw` in `count` tasks, each in a fresh slot, and returns the results.

    Each task leaves a thread running, which makes the worker replace the slot.
    """

    def task(_):
        import threading

        threading.Thread(target=threading.Event().wait, daemon=True).start()
        return draw()

    return list(client.map(task, range(count), timeout=60))


def test_functions_imported_from_random_differ_between_slots(service):
    plain, gauss, choice = random.random, random.gauss, secrets.choice
    with ringwise.Client(service.url) as client:
        for numbers in zip(*draws(client, lambda: (plain(), gauss(0, 1), choice(range(1 << 60))))):
            assert len(set(numbers)) == 6
        assert len(set(draws(client, lambda: plain() * len(LARGE)))) == 6
        assert len(set(client.map(lambda draw: draw(), [plain] * 6))) == 6


def test_functions_imported_from_numpy_random_differ_between_slots(start):
    numpy = pytest.importorskip("numpy")
    rand, normal = numpy.random.rand, numpy.random.normal
    with ringwise.Client(start("--store", "memory", "--preload", "numpy.random").url) as client:
        for numbers in zip(*draws(client, lambda: (rand(), normal(), numpy.random.rand()))):
            assert len(set(numbers)) == 6
        seed = numpy.random.seed
        assert client.submit(lambda: seed(3) or rand()).result(60) == numpy.random.RandomState(3).rand()


def test_a_task_can_seed_the_global_generator(service):
    draw = random.random
    with ringwise.Client(service.url) as client:
        assert client.submit(lambda: random.seed(5) or draw()).result(60) == random.Random(5).random()


def test_a_pool_within_a_task_draws_different_numbers(service, run_script):
    program = """
        import multiprocessing
        from random import random

        def draw(_):
            return random()

        def task():
            with multiprocessing.get_context("fork").Pool(2) as pool:
                return pool.map(draw, range(6), chunksize=1)

        print(len(set(client.submit(task).result(60))))
    """
    assert run_script(service.url, program) == "6\n"


@pytest.mark.parametrize("kind", ["Random", "default_rng", "RandomState"])
def test_a_seeded_generator_advances_in_its_slot(one_slot, kind):
    make = random.Random if kind == "Random" else getattr(pytest.importorskip("numpy.random"), kind)
    for table in (b"", LARGE):
        generator, reference = make(42), make(42)
        numbers = one_slot.map(lambda _, generator=generator, table=table: generator.random(), range(4))
        assert sorted(numbers) == sorted(reference.random() for _ in range(4))


def test_a_module_that_is_imported_in_the_function_keeps_its_generator(one_slot, run_script, tmp_path):
    (tmp_path / "dice.py").write_text("import random\ngenerator = random.Random(42)\n")
    program = """
        def draw(_):
            import dice
            return dice.generator.random()

        print(len(set(client.map(draw, range(4)))))
    """
    assert run_script(one_slot.url, program) == "4\n"
