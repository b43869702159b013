"""Loads functions and arguments from pickle, dill or cloudpickle, and pickles results in a form the client can load."""

from __future__ import annotations

import io
import pickle
import sys
import types
from collections import ChainMap
from functools import wraps
from typing import Any, Callable

from .versions import OURS, other_maker

PROTOCOL = 4  # Python reads this protocol since 3.4. Clients may use an older Python than the worker.
MESSAGE_MAX = 4096
MEMBER = types.MemberDescriptorType
GLOBAL_GENERATORS = ("random", "_inst"), ("numpy.random.mtrand", "_rand")

dill: Any = None
cloudpickle: Any = None


class Unloadable(Exception):
    """A pickle cannot be loaded. The message explains why."""


def prepare() -> None:
    global dill, cloudpickle
    try:
        import dill as found  # type: ignore[import-untyped]

        dill = found
        dill._dill._create_code = guarded(dill._dill._create_code)
    except ImportError:
        pass
    try:
        import cloudpickle as other  # type: ignore[import-not-found,import-untyped,unused-ignore]

        cloudpickle = other
        inner = sys.modules.get("cloudpickle.cloudpickle")
        plain = getattr(inner, "_builtin_type", None)
        if inner and plain:
            guard_types(inner, plain)
        if inner and getattr(cloudpickle, "__version__", "").startswith("2."):
            adapt_cloudpickle_2(inner)
        share_by_value()
    except ImportError:
        pass


def adapt_cloudpickle_2(inner: types.ModuleType) -> None:
    """Adapts cloudpickle 2.2, which Debian 12 ships. Its code is split between `inner` and a second module."""
    import dataclasses

    fast = cloudpickle.cloudpickle_fast
    # The pickler must use the function that `guard_types` has installed. The original can no longer be found by name.
    fast._builtin_type = inner._builtin_type
    # `dataclasses` recognizes a field by the identity of its marker, so markers must be pickled by name.
    marker_type = vars(dataclasses)["_FIELD_BASE"]
    fast.CloudPickler._dispatch_table[marker_type] = lambda marker: (getattr, (dataclasses, marker.name))
    # pip installs cloudpickle 3 for the client. Its pickles refer to two functions that have moved, and to a new one.
    vars(inner).update(
        _function_setstate=fast._function_setstate,
        _class_setstate=fast._class_setstate,
        _get_dataclass_field_type_sentinel=lambda name: getattr(dataclasses, name),
    )


def share_by_value() -> None:
    """Makes `multiprocessing` pickle the program's definitions by value, because child processes may lack them."""
    import multiprocessing.context
    import multiprocessing.reduction

    reduction: Any = multiprocessing.reduction
    forking = reduction.ForkingPickler

    def reducer_override(pickler: Any, value: Any) -> Any:
        # Pickle a global random number generator by name. A copy would give every call the same numbers.
        for name, attribute in GLOBAL_GENERATORS:
            if name in sys.modules and value is getattr(sys.modules[name], attribute, pickler):
                return getattr, (sys.modules[name], attribute)
        return cloudpickle.Pickler.reducer_override(pickler, value)

    def dumps(value: Any, protocol: int | None = None) -> Any:
        # While `multiprocessing` spawns a process, pickling appends to this list each descriptor that the child must
        # inherit. If the value must be pickled a second time, the additions of the first attempt are removed below.
        inherited = getattr(multiprocessing.context.get_spawning_popen(), "_fds", [])
        count = len(inherited)
        file = io.BytesIO()
        try:
            forking(file, protocol).dump(value)
            data = file.getvalue()  # Unlike `bytes(file.getbuffer())`, this does not copy the data.
            if b"__main__" not in data:
                return memoryview(data)
        except Exception:
            pass
        del inherited[count:]

        # The dispatch table must be a class attribute, because an instance attribute is ignored.
        table = ChainMap(forking._extra_reducers, cloudpickle.Pickler.dispatch_table)
        members = {"dispatch_table": table, "reducer_override": reducer_override}
        file = io.BytesIO()
        type("Pickler", (cloudpickle.Pickler,), members)(file, protocol).dump(value)
        return file.getbuffer()

    def dump(value: Any, file: Any, protocol: int | None = None) -> None:
        file.write(dumps(value, protocol))

    forking.dumps, reduction.dump = dumps, dump


def guarded(plain: Callable[..., Any]) -> Callable[..., Any]:
    @wraps(plain)
    def _create_code(*args: Any) -> Any:
        maker = other_maker(args if isinstance(args[0], int) else args[1:])
        if maker:
            raise Unloadable(
                f"it was pickled by value by another Python, {maker}, and this is Python {OURS}: "
                f"run the client with {OURS}, or start a worker with the client's version (--python)"
            )
        return plain(*args)

    return _create_code


def guard_types(inner: types.ModuleType, plain: Callable[[str], Any]) -> None:
    """Makes cloudpickle reject code from another Python version.

    To build a code object, cloudpickle looks up the code type by name and calls it. This function patches the lookup to
    return a stand-in type that checks the version first.
    """

    class Code(type):
        __call__ = staticmethod(guarded(types.CodeType))

        def __instancecheck__(cls, value: object) -> bool:
            return isinstance(value, types.CodeType)

    stand_in = Code("code", (), {})

    @wraps(plain)  # Keep the original name, because pickled results refer to this function by name.
    def _builtin_type(name: str) -> Any:
        return stand_in if name == "CodeType" else plain(name)

    inner.__dict__["_builtin_type"] = _builtin_type


def loads(data: Any) -> Any:
    """Tries the C unpickler, which is twice as fast and loads nearly everything, and falls back to dill."""
    try:
        return pickle.loads(data)
    except Unloadable:
        raise
    except Exception as error:
        # dill cannot help with a missing module, except `__builtin__`, which is dill's name for `builtins`.
        if dill is None or (isinstance(error, ModuleNotFoundError) and error.name != "__builtin__"):
            raise
        return dill.loads(data)


def dumps(value: Any, by: Any = None) -> bytes:
    """Pickles with the standard pickler, which refers to functions and classes by name.

    If that fails, their definitions are included (pickled by value). `by` is the pickler that the client uses.
    """
    try:
        return pickle.dumps(value, PROTOCOL)
    except Exception:
        pickler = by or dill or cloudpickle
        if pickler is None:
            raise
        data: bytes = pickler.dumps(value, PROTOCOL)
        return data


def load_function(code: Any) -> tuple[Callable[..., Any], Any]:
    """Unpickles a function. Returns the function and the pickler to use for its results."""
    text = bytes(code)
    try:
        function = loads(code)
    except BaseException as error:
        raise Unloadable(why_unloadable(error)) from None
    if not callable(function):
        raise Unloadable(f"it is not a function but {type(function).__name__}")
    return function, cloudpickle if b"cloudpickle" in text else dill


def load_arguments(payload: Any, load: Callable[[Any], Any] = loads) -> tuple[Any, Any]:
    try:
        pair = load(payload)
    except BaseException as error:
        raise Unloadable(why_unloadable(error)) from None
    if not isinstance(pair, (tuple, list)) or len(pair) != 2:
        raise Unloadable(f"they are not a pair of a tuple and a dict but {type(pair).__name__}")
    args, kwargs = pair
    if not isinstance(args, (tuple, list)) or not isinstance(kwargs, dict):
        names = type(args).__name__, type(kwargs).__name__
        raise Unloadable("they are not a tuple and dict but {} and {}".format(*names))
    return args, kwargs


def why_unloadable(error: BaseException) -> str:
    return str(error) if isinstance(error, Unloadable) else message_of(error)


def message_of(error: BaseException) -> str:
    """Formats an exception as a message, even if its own methods raise."""
    try:
        text = str(error)
    except BaseException:
        text = "(str() failed on this exception)"
    name = type(error).__name__
    message, hint = (f"{name}: {text}" if text else name)[:MESSAGE_MAX], install_hint(error)
    return message if hint in message else f"{message}: {hint}"


def install_hint(error: BaseException) -> str:
    name = error.name if type(error) is ModuleNotFoundError else None
    if not name or type(name) is not str:
        return ""
    place = name.partition(".")[0]
    if place in ("dill", "cloudpickle"):
        return f"the data was pickled with {place}, which {sys.executable} lacks: pip install {place}"
    if place != name and place in sys.modules:
        return f"the worker's {place} differs from the client's; install the same version in {sys.executable}"
    return f"install it in the worker's Python, {sys.executable}, or add its directory to --pythonpath"


class Remade:
    """Wraps an exception so that unpickling recreates it without calling `__init__`.

    By default, pickle passes `args` to `__init__`, which fails if `__init__` has different parameters.
    """

    def __init__(self, error: BaseException) -> None:
        self.error = error

    def __reduce__(self) -> tuple[Any, ...]:
        kind = type(self.error)
        names = [name for base in kind.__mro__ for name, each in vars(base).items() if type(each) is MEMBER]
        fields = {name: getattr(self.error, name, None) for name in ["args", *names] if name[:2] != "__"}
        fields = {name: value for name, value in fields.items() if value is not None}
        return kind.__new__, (kind,), {**fields, **vars(self.error)}


def pickled_error(error: BaseException, by: Any = None) -> bytes:
    """Pickles an exception.

    If the exception cannot be pickled and unpickled again, a RuntimeError with its type name and message is pickled
    instead.
    """
    has_init = isinstance(type(error).__init__, types.FunctionType)
    has_reduce = isinstance(type(error).__reduce__, types.FunctionType)
    for value in (Remade(error), error) if has_init and not has_reduce else (error,):
        try:
            data = dumps(value, by)
            if isinstance(loads(data), BaseException):
                return data
        except BaseException:
            pass
    return pickle.dumps(RuntimeError(message_of(error)), PROTOCOL)
