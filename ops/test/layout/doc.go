// Package layout tests the structure of the repository: which package may import
// which, how large a package may grow, and where tests enter virtual time.
// It consists of tests only.
package layout
