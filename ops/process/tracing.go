package process

import (
	"context"
	"time"

	"google.golang.org/grpc/credentials"

	"github.com/pairdb/coordinator/ops/config"
	"github.com/pairdb/coordinator/ops/internal/telemetry/metrics"
	"github.com/pairdb/coordinator/ops/internal/telemetry/tracing"
)

// maxFlush limits how long a shutdown waits for the last spans to be sent.
const maxFlush = 5 * time.Second

// trace starts tracing with the settings t, or returns nil if t is nil. The kind is "coordinator" or "storage".
func (p *process) trace(
	t *config.Tracing, kind, id string, tls credentials.TransportCredentials,
	page *metrics.Page, closeTimeout time.Duration,
) (*tracing.Tracing, error) {
	if t == nil {
		return nil, nil
	}
	o := t.Exporter
	o.Service = "pairdb-" + kind
	o.Instance = id
	o.Version = Version()
	o.TLS = tls
	o.Headers = map[string]string{}
	o.Warn = func(message string, err error) { p.log.Warn(message, "endpoint", o.Endpoint, "error", err) }
	for name, value := range t.Headers {
		o.Headers[name] = value.Reveal()
	}
	traces, err := tracing.Open(o)
	if err != nil {
		return nil, err
	}
	p.onCloseWithin(min(closeTimeout, maxFlush), "tracing", func(ctx context.Context) error {
		if err := traces.Close(ctx); err != nil {
			p.log.Warn("the last spans were not sent", "error", err)
		}
		return nil
	})
	page.Spans(kind, traces.Stats)
	p.log.Info("tracing", "endpoint", o.Endpoint, "sample_ratio", o.SampleRatio)
	return traces, nil
}
