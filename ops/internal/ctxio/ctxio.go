// Package ctxio makes blocking reads cancellable, and limits the time of blocking writes.
//
// The command "go test ./ops/cli" tests this package.
package ctxio

import (
	"context"
	"fmt"
	"io"
	"os"
	"time"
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

// WriteWithin writes text to w, and waits at most for the timeout. A write in progress at that time continues in the
// background, because a write to a full pipe cannot be cancelled.
func WriteWithin(timeout time.Duration, w io.Writer, text []byte) error {
	written := make(chan error, 1)
	go func() {
		_, err := w.Write(text)
		written <- err
	}()
	select {
	case err := <-written:
		return err
	case <-time.After(timeout):
		return fmt.Errorf("nobody has read the output for %v: %w", timeout, os.ErrDeadlineExceeded)
	}
}
