package tracing

import (
	"log"

	"github.com/go-logr/stdr"
	"go.opentelemetry.io/otel"
)

// UseStandardLogger makes OpenTelemetry report its own errors to the standard logger, in the whole process. By default,
// it writes them straight to standard error.
func UseStandardLogger() { otel.SetLogger(stdr.New(log.Default())) }
