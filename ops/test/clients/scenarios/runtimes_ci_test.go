//go:build ci && !soak

package scenarios

func newestJavaScriptRuntimes() [][]string { return nil }
