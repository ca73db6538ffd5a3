// Package regions counts the round trips between three regions that each operation waits for, also after the loss of
// a region. The tests run a whole cluster in virtual time (package cluster). ops/docs/three-regions.md has the results,
// which the command "go test -v ./ops/test/engine/regions" prints.
package regions
