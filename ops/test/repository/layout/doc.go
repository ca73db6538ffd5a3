// Package layout tests the structure of the repository: which package may import which, how large
// packages and types may grow, how dense code may be, and where tests enter virtual time.
// The package consists of tests only.
package layout
