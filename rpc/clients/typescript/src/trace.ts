import { isSpanContextValid, SpanKind, SpanStatusCode, trace } from "@opentelemetry/api";

/** Starts the span of a call. A propagator, such as Sentry's, need not write the header that coordinators read. */
export function startSpan(name: string) {
  const span = trace.getTracer("pairdb").startSpan(name, { kind: SpanKind.CLIENT });
  const ids = span.spanContext();
  return {
    traceparent: isSpanContextValid(ids) ? `00-${ids.traceId}-${ids.spanId}-0${ids.traceFlags & 1}` : undefined,
    fail: (message: string) => span.setStatus({ code: SpanStatusCode.ERROR, message }),
    [Symbol.dispose]: () => span.end(),
  };
}
