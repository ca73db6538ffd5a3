// Package logging creates the process's logger, the request log and the audit log.
package logging

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/hashicorp/go-hclog"
)

// Options configure a logger.
type Options struct {
	Level  string // trace, debug, info, warn or error
	Format string // json: one object per line; text: for people
	Output io.Writer
}

var (
	levels  = []string{"trace", "debug", "info", "warn", "error"}
	formats = []string{"json", "text"}
)

// New returns a logger. It writes each line with one call of Output.Write, one
// at a time. If the level or format is unknown, the error lists the valid ones.
func New(o Options) (hclog.Logger, error) {
	if !slices.Contains(levels, o.Level) {
		return nil, fmt.Errorf("log level %q is unknown; use one of %s", o.Level, strings.Join(levels, ", "))
	}
	if !slices.Contains(formats, o.Format) {
		return nil, fmt.Errorf("log format %q is unknown; use one of %s", o.Format, strings.Join(formats, ", "))
	}
	return hclog.New(&hclog.LoggerOptions{
		Name:               "coordinator",
		Level:              hclog.LevelFromString(o.Level),
		Output:             o.Output,
		JSONFormat:         o.Format == "json",
		JSONEscapeDisabled: true, // the log is not HTML, and keys may contain < and &
	}), nil
}
