"""What `help` and `inspect.signature` show: the call that an application makes, and not the code behind it.

functools.wraps does not serve here. It would show the session of an operation, and its result for asyncio.
"""

import inspect
from collections.abc import Callable
from typing import Any, TypeVar

F = TypeVar("F", bound=Callable[..., Any])
C = TypeVar("C", bound=type)

_SELF = inspect.Parameter("self", inspect.Parameter.POSITIONAL_OR_KEYWORD)


def describe(method: F, operation: Callable[..., Any], result: object) -> F:
    """Give a method the docstring of its operation, the parameters after the session, and the type of its result."""
    _, *parameters = inspect.signature(operation).parameters.values()
    _set_signature(method, parameters, result)
    method.__doc__ = operation.__doc__
    return method


def result_of(operation: Callable[..., Any]) -> Any:
    return inspect.signature(operation).return_annotation


def name_methods(cls: C) -> C:
    """Name each method after the attribute to which the class assigns it."""
    for name, member in vars(cls).items():
        if inspect.isfunction(member):
            member.__name__ = name
            member.__qualname__ = f"{cls.__name__}.{name}"
    return cls


def internal(constructor: F) -> F:
    """Mark a constructor whose parameters are no part of the API."""
    _set_signature(constructor, [inspect.Parameter("internal", inspect.Parameter.VAR_POSITIONAL)], None)
    constructor.__doc__ = "Only the client creates instances of this class."
    return constructor


def _set_signature(method: Any, parameters: list[inspect.Parameter], result: object) -> None:
    method.__signature__ = inspect.Signature([_SELF, *parameters], return_annotation=result)
    annotations = {p.name: p.annotation for p in parameters if p.annotation is not p.empty}
    method.__annotations__ = {**annotations, "return": result}
