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
	Level  string // Level is trace, debug, info, warn or error.
	Format string // Format is "json" for one object per line, or "text" for people.
	Output io.Writer
}

var (
	levels  = []string{"trace", "debug", "info", "warn", "error"}
	formats = []string{"json", "text"}
)

// New returns a logger that writes each line with one call of Output.Write, never concurrently.
// The error for an unknown level or format lists the valid choices.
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
		JSONEscapeDisabled: true, // The log is not HTML, and keys may contain < and &.
		IndependentLevels:  true, // See Unfiltered.
	}), nil
}

// Unfiltered returns a logger that writes to the output of log, which must come from New, whatever the level of log.
func Unfiltered(log hclog.Logger) hclog.Logger {
	all := log.With()
	all.SetLevel(hclog.Trace)
	return all
}
