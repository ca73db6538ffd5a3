package entry

import "github.com/pairdb/coordinator/coord"

// ReportPanic passes a recovered panic to Options.Panicked. It is for panics that no failed request carries to the log.
func (g *Gate) ReportPanic(fault error) {
	if g.opts.Panicked != nil {
		g.opts.Panicked(fault)
	}
}

// abort ends an operation after a panic, and frees its share of the limits. The engine must not have the operation:
// the panic came before the engine was called, from that call, or after the engine's response.
func (g *Gate) abort(o *Operation, w Waiter, fault error) {
	o.gate = g
	o.waiter = w
	o.abort(fault)
}

func (o *Operation) abort(fault error) {
	if o.Method.changesKeys() {
		// The panic may have come after the write was sent.
		fault = coord.Failed(coord.InDoubt, fault)
	}
	o.leave(fault)
	o.end(fault)
}

// failUnreported makes a panic the result of an operation whose report has panicked.
func (o *Operation) failUnreported(fault error) {
	o.Failure = o.fail(fault)
	o.gate.ReportPanic(fault)
}
