// Package layout tests the structure of the repository: which package may import
// which, and how large a package may grow. It consists of tests only.
package layout
