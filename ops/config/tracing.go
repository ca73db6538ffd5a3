package config

import (
	"errors"
	"fmt"
	"net/url"
	"regexp"
	"strings"
	"time"

	"github.com/zclconf/go-cty/cty"

	"github.com/pairdb/coordinator/backends/secret"
	"github.com/pairdb/coordinator/ops/internal/certs"
	"github.com/pairdb/coordinator/ops/internal/telemetry/tracing"
)

// Tracing configures OpenTelemetry traces.
type Tracing struct {
	Exporter tracing.Options
	Insecure bool // Insecure sends spans as plain text.
	TLS      certs.Files
	// Headers are sent to the trace collector, and kept outside the field Exporter so that printing a Config shows
	// no API key. If OTEL_EXPORTER_OTLP_HEADERS is set, Headers is nil, and the exporter uses that variable.
	Headers map[string]secret.Value
}

// DefaultTracing returns the default settings.
func DefaultTracing() *Tracing {
	return &Tracing{
		Exporter: tracing.Options{
			Endpoint: "localhost:4317", SampleRatio: 0.01, QueueSize: 4096, Timeout: 10 * time.Second,
		},
	}
}

func (b *block) tracing(c *Config) {
	b.single("tracing", func(b *block) {
		to := DefaultTracing()
		c.Tracing = to
		b.text(&to.Exporter.Endpoint, "endpoint", checkAddress)
		b.boolean(&to.Insecure, "insecure")
		b.secrets(&to.Headers, "headers")
		b.fraction(&to.Exporter.SampleRatio, "sample_ratio")
		b.boolean(&to.Exporter.Keys, "record_keys")
		b.integer(&to.Exporter.QueueSize, "queue_size", 1, 1_000_000)
		b.duration(&to.Exporter.Timeout, "timeout", minTimeout, maxTimeout)
		var tls *certs.Files
		blocks := b.clientTLS(&tls)
		if tls == nil {
			return
		}
		to.TLS = *tls
		if to.Insecure {
			b.report(blocks[0].at, "TLS of an insecure connection",
				"tracing.insecure is true; remove it, or tracing.tls.")
		}
	})
}

// fraction decodes a number between 0 and 1.
func (b *block) fraction(dst *float64, name string) {
	attr := b.attr(name)
	v, ok := b.constant(attr, cty.Number, "a number between 0 and 1")
	if !ok {
		return
	}
	f, _ := v.AsBigFloat().Float64()
	if f < 0 || f > 1 {
		b.invalid(attr, capital(words(name))+" must be between 0 and 1", "is %s.", v.AsBigFloat().Text('g', -1))
		return
	}
	*dst = f
}

// headerName matches valid names of gRPC headers. The prefix grpc- is reserved.
var headerName = regexp.MustCompile(`^[0-9a-z_.-]+$`)

// secrets decodes an object of gRPC headers, whose values are never printed.
func (b *block) secrets(dst *map[string]secret.Value, name string) {
	attr := b.attr(name)
	v, ok := b.evaluate(attr)
	if !ok || v.IsNull() {
		return
	}
	if !v.Type().IsObjectType() {
		b.invalid(attr, "Wrong type", `must be an object such as { "x-api-key" = "SECRET" }.`)
		return
	}
	all := map[string]secret.Value{}
	for it := v.ElementIterator(); it.Next(); {
		name, value := it.Element()
		switch {
		case !headerName.MatchString(name.AsString()) || strings.HasPrefix(name.AsString(), "grpc-"):
			b.invalid(attr, "Invalid header name",
				"contains %q; names consist of lower-case letters, digits and _.- and do not begin with grpc-.",
				name.AsString())
			return
		case value.IsNull() || value.Type() != cty.String:
			b.report(attr.Expr.Range(), "Wrong type",
				fmt.Sprintf("the value of %[2]q in %[1]s must be a string.", b.qualify(attr.Name), name.AsString()))
			return
		}
		all[name.AsString()] = secret.New(value.AsString())
	}
	*dst = all
}

// Environment variables that OpenTelemetry defines.
const (
	TracingEndpointVariable = "OTEL_EXPORTER_OTLP_ENDPOINT"
	TracingHeadersVariable  = "OTEL_EXPORTER_OTLP_HEADERS"
)

// tracingEnvironment applies OpenTelemetry's environment variables. The variables do not enable tracing,
// because operators often set the variables for all processes of a machine.
func (d *decoder) tracingEnvironment(c *Config, get func(string) string) {
	if c.Tracing == nil {
		if get(TracingEndpointVariable) != "" {
			c.Warnings = append(c.Warnings,
				TracingEndpointVariable+" is set but has no effect: there is no tracing block")
		}
		return
	}
	if get(TracingHeadersVariable) != "" {
		// The environment's headers replace the file's. OpenTelemetry's exporter reads the variable itself.
		c.Tracing.Headers = nil
	}
	if value := get(TracingEndpointVariable); value != "" {
		if err := c.Tracing.SetEndpoint(value); err != nil {
			d.reportSetting("environment "+TracingEndpointVariable, "Invalid value",
				fmt.Sprintf("It is %q: %v.", value, err))
		}
	}
}

// SetEndpoint sets the collector's address from https://HOST:PORT, http://HOST:PORT or HOST:PORT.
// The scheme http turns TLS off, and https turns TLS on.
func (t *Tracing) SetEndpoint(value string) error {
	if checkAddress(value) == nil {
		t.Exporter.Endpoint = value
		return nil
	}
	u, err := url.Parse(value)
	if err != nil || (u.Scheme != "http" && u.Scheme != "https") || u.User != nil ||
		(u.Path != "" && u.Path != "/") || checkAddress(u.Host) != nil {
		return errors.New(`want https://HOST:PORT, http://HOST:PORT (without TLS) or HOST:PORT`)
	}
	t.Exporter.Endpoint = u.Host
	t.Insecure = u.Scheme == "http"
	return nil
}
