"""Passes the trace of OpenTelemetry or Sentry to the coordinator, if the program has imported either."""

import sys
from collections.abc import Awaitable

from ._driver import T
from ._errors import PairDBError
from ._http import Request


def traced(request: Request, call: Awaitable[T]) -> Awaitable[T]:
    # Sentry records the HTTP requests by itself, but its own header means nothing to the coordinator.
    sentry = sys.modules.get("sentry_sdk")
    if sentry and hasattr(sentry, "get_current_span") and (span := sentry.get_current_span()) and span.sampled:
        request.headers["traceparent"] = f"00-{span.trace_id}-{span.span_id}-01"
    return _in_span(request, call) if "opentelemetry.trace" in sys.modules else call


async def _in_span(request: Request, call: Awaitable[T]) -> T:
    """Await a call within a span. OpenTelemetry sees neither http.client nor the calls within a shared request."""
    from opentelemetry import propagate, trace

    name, attributes = f"pairdb {request.method} {request.path.rstrip('/')}", {"db.system.name": "pairdb"}
    span = trace.get_tracer("pairdb").start_span(name, kind=trace.SpanKind.CLIENT, attributes=attributes)
    with trace.use_span(span, end_on_exit=True, record_exception=False, set_status_on_exception=False):
        propagate.inject(request.headers)
        try:
            return await call
        except PairDBError as error:
            if error.reason != "KEY_NOT_FOUND":
                span.set_status(trace.StatusCode.ERROR, error.reason)
            raise
