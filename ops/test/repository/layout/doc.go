// Package layout tests the structure of the repository: which package may import which, how
// statements and lines are written, where tests enter virtual time, and to which part each test belongs.
// The package consists of tests only.
package layout
