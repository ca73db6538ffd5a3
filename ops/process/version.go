package process

import "runtime/debug"

// version is the number of the release. `make release` reads this line, and the chart and the clients repeat it.
const version = "0.8.0"

// Version returns the number of the release.
func Version() string { return version }

// Commit returns the full hash of the commit, or "unknown".
func Commit() string {
	if info, ok := debug.ReadBuildInfo(); ok {
		for _, setting := range info.Settings {
			if setting.Key == "vcs.revision" {
				return setting.Value
			}
		}
	}
	return "unknown"
}
