package cli

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/ops/config"
)

func TestProcessesStart(t *testing.T) {
	for line, want := range map[string]struct {
		code int
		says string
	}{
		"-dev":                                {1, "dev: started\nwith a second line\n"},
		"-config c.hcl -listen :1 -node-id n": {1, "c.hcl: started\n"},
		"-dev more":                           {2, `"more"`},
		"-nonsense":                           {2, "-nonsense"},
		"-listen :1":                          {2, "-dev, -config FILE"},
		"storage -id a -listen :1 -data d":    {1, "a: started"},
		"storage -id a -listen :1":            {2, "-data"},
		"storage -id a -listen :1 -data d -pprof":                    {2, "-ops-listen"},
		"storage -id a -listen :1 -data d -tls-cert c":               {2, "-tls-key"},
		"storage -id a -listen :1 -data d -join nowhere":             {2, "-join"},
		"storage -id a -listen :1 -data d -join c:1 -advertise here": {2, "-advertise"},
		"storage -id a -listen :1 -data d -trace-ca f":               {2, "-trace-endpoint"},
		"validate":              {2, "FILE"},
		"validate a b":          {2, "FILE"},
		"validate no/such/file": {1, "no/such/file"},
	} {
		var said strings.Builder
		code := Run(t.Context(), strings.Fields(line), Env{
			Stdout: &said, Stderr: &said,
			Coordinator: func(_ context.Context, s config.Source) error {
				if s.Dev {
					return errors.New("dev: started\nwith a second line")
				}
				return errors.New(s.Path + ": started")
			},
			Storage: func(_ context.Context, s config.StorageProcess) error { return errors.New(s.ID + ": started") },
		})
		if code != want.code || !strings.Contains(said.String(), want.says) {
			t.Errorf("%q: exit %d, %s", line, code, said.String())
		}
	}
}

// The environment sets defaults of flags. An empty variable is like an absent one.
func TestStorageReadsTheEnvironment(t *testing.T) {
	t.Setenv("STORAGE_TLS_CERT", "c")
	t.Setenv("STORAGE_TLS_KEY", "k")
	t.Setenv("STORAGE_TLS_CLIENT_CA", "a")
	t.Setenv("STORAGE_TLS_CLIENT_NAMES", "")
	var got config.StorageProcess
	if code := Run(t.Context(), strings.Fields("storage -id a -listen :1 -data d -tls-key other"), Env{
		Storage: func(_ context.Context, s config.StorageProcess) error { got = s; return nil },
	}); code != ExitDone {
		t.Fatalf("exit %d", code)
	}
	if f := got.TLS; f.CertFile != "c" || f.KeyFile != "other" || f.ClientCAFile != "a" || strings.Join(f.ClientNames, " ") != "coordinator" || !got.Sync {
		t.Errorf("got %+v", got)
	}
}
