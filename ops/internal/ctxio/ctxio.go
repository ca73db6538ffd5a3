// Package ctxio makes blocking reads cancellable.
//
// The command "go test ./ops/cli" tests this package.
package ctxio

import (
	"context"
	"io"
)

// Reader reads from r until ctx ends. A read in progress at that time
// continues in the background, because reads from a terminal cannot be cancelled.
func Reader(ctx context.Context, r io.Reader) io.Reader {
	out, in := io.Pipe()
	go func() {
		_, err := io.Copy(in, r)
		in.CloseWithError(err)
	}()
	context.AfterFunc(ctx, func() { out.CloseWithError(ctx.Err()) })
	return out
}
