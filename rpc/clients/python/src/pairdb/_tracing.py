"""Spans for OpenTelemetry, whose instrumentations see neither a plain socket nor the calls within a shared request."""

from collections.abc import Awaitable

from opentelemetry import propagate, trace

from ._driver import T
from ._errors import PairDBError
from ._http import Request

_tracer = trace.get_tracer("pairdb")


async def traced(request: Request, call: Awaitable[T]) -> T:
    """Await all attempts of a request within one span, which the coordinator continues. Spans name no keys."""
    name, attributes = f"pairdb {request.method} {request.path.rstrip('/')}", {"db.system.name": "pairdb"}
    span = _tracer.start_span(name, kind=trace.SpanKind.CLIENT, attributes=attributes)
    with trace.use_span(span, end_on_exit=True, record_exception=False, set_status_on_exception=False):
        propagate.inject(request.headers)
        try:
            return await call
        except PairDBError as error:
            if error.reason != "KEY_NOT_FOUND":
                span.set_status(trace.StatusCode.ERROR, error.reason)
            raise
