//go:build soak

package scenarios

// newestJavaScriptRuntimes returns the commands that run the TypeScript driver besides the distribution's Node.
func newestJavaScriptRuntimes() [][]string {
	return [][]string{{"node"}, {"bun"}, {"deno", "run", "--allow-net", "--allow-read", "--allow-env"}}
}
