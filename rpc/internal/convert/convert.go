// Package convert helps to translate between the engine's types and the messages of the protocols.
//
// The command "go test ./rpc/storage ./rpc/grpcapi" tests this package.
package convert

// Each returns the result of f for each element, in order, or nil for no elements.
func Each[From, To any](all []From, f func(From) To) []To {
	if len(all) == 0 {
		return nil
	}
	converted := make([]To, len(all))
	for i := range all {
		converted[i] = f(all[i])
	}
	return converted
}

// Shorten cuts s to at most the given number of bytes. The result shares the memory of s.
func Shorten(s string, most int) string { return s[:min(len(s), most)] }
