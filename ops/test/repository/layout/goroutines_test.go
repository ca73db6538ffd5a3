package layout

import (
	"go/ast"
	"strings"
	"testing"
)

// servers are the packages whose goroutines may work on requests. The Go client runs in its user's process.
const servers = "rpc coord/internal ops/internal/console"

// withoutRecovery lists the functions that may start a goroutine without package panics, as PACKAGE.FUNCTION.
func withoutRecovery() []string {
	return strings.Fields(strings.Join([]string{
		// The goroutine only signals, cancels, closes, waits, or lowers a counter.
		`admission.addUnauthenticated batch.makeRoom batch.wait catalog.discover catalog.exchange cluster.load
		cluster.Nodes txn.Drain
		entry.UntilDrain grpcapi.admit grpcapi.interceptStream http.hurry leasewait.Keep limit.freeSlots redis.Serve
		redis.Stop storage.Stop stream.Stop txn.contest txn.whileAlive watch.begin watch.Found watch.run
		watch.take console.serveChanges cluster.confirm turns.advance`,
		// The goroutine only removes a key from a set.
		`kv.end reading.succeed txn.noteShared`,
		// The work is maintenance, for which no request waits.
		`cluster.RunAll cluster.retire console.New entry.writeUnlessRepeated gc.deleteEnded gc.Run handoff.Run
		gc.run handoff.startReplays isolation.probeMajority kv.Run txn.ResolveAbandoned writelog.New`,
		// The goroutine calls only what recovers by itself: a state machine through operation.step, a waiter through
		// operation.callBack, the loading of a tenant, the opening of an operation, or the serving of a stream.
		`kv.Done kv.setTimer kv.cancellable kv.reserveOrYield kv.resume kv.StartTransfer kv.StartWrite kv.StartRead
		kv.arm kv.join kv.startBatch limit.measureSoon response.run storage.openPipe storage.run watch.spawn`,
		// The goroutine only moves bytes or requests between queues that many requests share, under their lock. After a
		// panic, the queue could give a response to the wrong request.
		`redis.newDuplex redis.staysSilent storage.newLink storage.session txn.startSoon`,
	}, " "))
}

// A goroutine counts as guarded if its function uses package panics, or if a panics.Group starts it.
func TestGoroutinesOfRequestsRecoverFromPanics(t *testing.T) {
	type function struct {
		source
		*ast.FuncDecl
	}
	var functions []function
	recovers := map[string]bool{}
	for _, file := range productFiles(t) {
		if !within(file.dir(), servers) || within(file.dir(), "rpc/client") {
			continue
		}
		for _, declaration := range file.Decls {
			if f, ok := declaration.(*ast.FuncDecl); ok && f.Body != nil {
				functions = append(functions, function{file, f})
				name := file.Name.Name + "." + f.Name.Name
				recovers[name] = recovers[name] || uses(f.Body, "panics", "Catch Handle Try Guard")
			}
		}
	}

	needed := map[string]bool{}
	for _, name := range withoutRecovery() {
		needed[name] = false
	}
	for _, f := range functions {
		pkg := f.File.Name.Name
		name := pkg + "." + f.FuncDecl.Name.Name
		ast.Inspect(f.Body, func(n ast.Node) bool {
			work, inGroup := startedBy(n)
			switch _, listed := needed[name]; {
			case work == nil, uses(work, "panics", "Catch Handle Try Guard"), recovers[pkg+"."+nameOf(work)]:
			case inGroup && uses(f.Body, "panics", "Group"):
			case listed:
				needed[name] = true
			default:
				t.Errorf("%s: a panic of this goroutine would end the process; use package coord/panics, or add %s "+
					"to withoutRecovery", f.positions.Position(n.Pos()), name)
			}
			return true
		})
	}
	for name, used := range needed {
		if !used {
			t.Errorf("withoutRecovery lists %s, which starts no such goroutine", name)
		}
	}
}

// startedBy returns the function that n runs on a new goroutine, or nil. inGroup is set for a method named Go.
func startedBy(n ast.Node) (work ast.Expr, inGroup bool) {
	switch n := n.(type) {
	case *ast.GoStmt:
		return n.Call.Fun, false
	case *ast.CallExpr:
		if name := nameOf(n.Fun); within(name, "Go TryGo AfterFunc DoChan") && len(n.Args) > 0 {
			return n.Args[len(n.Args)-1], name == "Go"
		}
	}
	return nil, false
}

// nameOf returns the name of a function or method. A literal that only calls one function has that function's name.
func nameOf(e ast.Expr) string {
	switch e := e.(type) {
	case *ast.Ident:
		return e.Name
	case *ast.SelectorExpr:
		return e.Sel.Name
	case *ast.CallExpr:
		return nameOf(e.Fun)
	case *ast.FuncLit:
		if len(e.Body.List) == 1 {
			if only, ok := e.Body.List[0].(*ast.ExprStmt); ok {
				return nameOf(only.X)
			}
		}
	}
	return ""
}

// uses reports whether n mentions one of a package's names, which are separated by spaces.
func uses(n ast.Node, pkg, names string) (found bool) {
	ast.Inspect(n, func(n ast.Node) bool {
		if selector, ok := n.(*ast.SelectorExpr); ok && nameOf(selector.X) == pkg {
			found = found || within(selector.Sel.Name, names)
		}
		return !found
	})
	return found
}
