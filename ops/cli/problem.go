package cli

import (
	"encoding/json"
	"fmt"
	"io"

	"github.com/pairdb/coordinator/ops/internal/remote"
)

// explain describes an error.
func (in *invocation) explain(err error) remote.Problem {
	p := in.endpoint().Describe(err)
	if p.Reason == "INVALID_REPLICATION_FACTOR" && in.command != nil && in.command.Name == "create" {
		p.Message += "; choose another with -rf"
	}
	return p
}

// print prints p on standard error, as JSON with -json.
func (in *invocation) print(p remote.Problem) {
	if !in.json {
		fmt.Fprintf(in.Stderr, "error: %s\n", p)
		return
	}
	out, err := json.Marshal(p)
	if err == nil {
		_, _ = io.WriteString(in.Stderr, string(out)+"\n") // there is nobody else to tell
	}
}
