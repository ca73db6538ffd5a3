package config

import "testing"

func TestSmallPoolNeedsNoMinimum(t *testing.T) {
	c := mustParse(t, Source{}, "metadata \"postgres\" { max_connections = 4 }\nidempotency \"cluster\" {}\n")
	if got := c.Metadata.Postgres.Pool.MinConnections; got != 4 {
		t.Errorf("got a minimum of %d connections, want 4", got)
	}
}
