// Package layout tests the structure of the repository: which package may import which, how
// statements and lines are written, and where tests enter virtual time.
// The package consists of tests only.
package layout
