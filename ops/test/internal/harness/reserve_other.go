//go:build !linux

package harness

// Reserve does nothing, because only Linux lets a server listen on a port that is bound.
func Reserve(string) (release func(), err error) { return func() {}, nil }
