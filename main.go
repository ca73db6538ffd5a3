// Coordinator is PairDB's coordinator, its storage node and its command-line
// client in one binary.
package main

import (
	"context"
	"os"
	"os/signal"
	"syscall"

	"github.com/mattn/go-isatty"
	_ "golang.org/x/crypto/x509roots/fallback" // for systems without certificate authorities, such as the image

	"github.com/pairdb/coordinator/ops/cli"
	"github.com/pairdb/coordinator/ops/config"
	"github.com/pairdb/coordinator/ops/process"
)

func main() {
	// The first signal begins the shutdown. After that, signals have their default
	// effect again: a second one ends the process at once.
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop)

	env := cli.Env{
		Stdin: os.Stdin, Stdout: os.Stdout, Stderr: os.Stderr, IsTerminal: isTerminal,
		Version: process.Version(), Commit: process.Commit(),
		Coordinator: func(ctx context.Context, source config.Source) error {
			return process.RunCoordinator(ctx, source, os.Stdin, os.Stdout, os.Stderr)
		},
		Storage: func(ctx context.Context, opts config.StorageProcess) error {
			return process.RunStorage(ctx, opts, os.Stderr)
		},
	}
	os.Exit(cli.Run(ctx, os.Args[1:], env))
}

func isTerminal(stream any) bool {
	f, ok := stream.(*os.File)
	return ok && isatty.IsTerminal(f.Fd())
}
