"""Interruptions: exceptions that a time limit raises at any line of a call, from a signal's handler or from gevent.

An interruption ends its call, and leaves the client whole. So the blocking client follows three rules:

- No call holds a lock or a permit that other calls need. That rules out the Semaphore, Condition and Event of the
  module threading, which hold a lock during Python code, and Thread.start, which waits for such an Event.
- A cleanup that others depend on stands in two nested `finally` clauses, because an interruption can skip one.
- An `except` clause for a built-in class lets an interruption pass, because a handler may raise any class.
"""

import inspect
from traceback import walk_tb
from types import FrameType


def is_interruption(error: BaseException) -> bool:
    """Report whether an exception stems from a signal's handler, which gets the interrupted frame as an argument."""
    if isinstance(error, InterruptedError) and error.errno is None:  # It stands for one that the HTTP parser has lost.
        return True

    # Cython adds frames of its own to a traceback, so the interrupted frame need not come just before the handler's.
    frames = [frame for frame, _ in walk_tb(error.__traceback__) if frame.f_back]
    return any(argument is frame.f_back for frame in frames for argument in _arguments(frame))


def raise_if_interruption(error: BaseException) -> None:
    if is_interruption(error):
        raise error


def _arguments(frame: FrameType) -> list[object]:
    names, variadic, _, values = inspect.getargvalues(frame)
    named = [values.get(name) for name in names]
    others = values.get(variadic or "")
    return [*named, *others] if isinstance(others, tuple) else named
