// Package descriptors divides the file descriptors of a process among the uses, so that clients cannot starve the
// stores and the health checks. The tests run with go test -tags ci ./ops/test/program/commands.
package descriptors

// unlimited is the number of file descriptors that is assumed if the system's limit is higher or unknown.
const unlimited = 1 << 20

// Budget is the number of file descriptors for each use. The remainder is for outgoing connections and logs.
type Budget struct {
	Limit     int // Limit is how many files and connections the process may have open.
	Clients   int // Clients is the budget for incoming connections. A storage node's clients are coordinators.
	Operators int // Operators is the budget for connections for health checks, metrics and the console.
	Tables    int // Tables is the budget for the open SSTable files of all storage nodes in the process.
}

// Divide returns the budget of this process.
func Divide() Budget {
	limit := maxDescriptors()
	return Budget{Limit: limit, Clients: limit / 2, Operators: limit / 8, Tables: limit / 4}
}
