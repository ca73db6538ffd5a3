package process

import (
	"runtime/debug"
	"sync"
)

type stamp struct{ version, commit string }

// readStamp runs once, because the result cannot change.
var readStamp = sync.OnceValue(func() stamp {
	s := stamp{"unknown", "unknown"}
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return s
	}
	if info.Main.Version != "" {
		s.version = info.Main.Version
	}
	for _, setting := range info.Settings {
		if setting.Key == "vcs.revision" {
			s.commit = setting.Value
		}
	}
	return s
})

// Version returns the module's version as set by the Go tool: a tag, or a
// pseudo-version with time and commit.
func Version() string { return readStamp().version }

// Commit returns the full hash of the commit, or "unknown".
func Commit() string { return readStamp().commit }
