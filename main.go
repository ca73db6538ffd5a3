// Coordinator is PairDB's coordinator, storage node and command-line client in one binary.
//
// The command "go test ./ops/test/program/commands" tests this package.
package main

import (
	"context"
	"os"
	"os/signal"
	"syscall"

	"github.com/mattn/go-isatty"
	// Some systems, such as the container image, have no certificate authorities.
	_ "golang.org/x/crypto/x509roots/fallback"

	"github.com/pairdb/coordinator/ops/cli"
	"github.com/pairdb/coordinator/ops/config"
	"github.com/pairdb/coordinator/ops/process"
)

func main() {
	// The first signal begins the shutdown. Signals then have the default effect again,
	// so a second signal ends the process at once.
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
