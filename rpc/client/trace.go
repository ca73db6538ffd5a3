package client

import (
	"context"

	"go.opentelemetry.io/otel/trace"
)

// traceparent returns the W3C trace context of the OpenTelemetry span in ctx, or "" without a span.
func traceparent(ctx context.Context) string {
	span := trace.SpanContextFromContext(ctx)
	if !span.IsValid() {
		return ""
	}
	return "00-" + span.TraceID().String() + "-" + span.SpanID().String() + "-" + span.TraceFlags().String()
}
