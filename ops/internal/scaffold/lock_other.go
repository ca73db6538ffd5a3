//go:build !unix

package scaffold

// isLocked reports false. Windows itself refuses to move a folder whose files are open.
func isLocked(string) bool { return false }
