// Package recipes has patterns for applications, which ../README.md explains.
// Each file stands alone, and is meant to be copied. The package promises no stable API.
package recipes
