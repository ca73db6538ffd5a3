package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"os/signal"
	"runtime"
	"slices"
	"strconv"
	"syscall"
	"time"

	"github.com/urfave/cli/v3"

	"github.com/pairdb/coordinator/ops/cli/internal/procgroup"
	"github.com/pairdb/coordinator/rpc/client"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// tokenVariable is the environment variable with the fencing token of lease run.
const tokenVariable = "PAIRDB_FENCING_TOKEN"

// Exit codes of lease run for a command that does not run, as in shells.
const (
	exitNotExecutable = 126
	exitNoCommand     = 127
	exitSignal        = 128 // plus the signal that has ended it
)

// stopTime returns how long before the end of a lease its command is stopped.
func stopTime(ttl time.Duration) time.Duration { return min(5*time.Second, ttl/3) }

func (in *invocation) leaseCommands() *cli.Command {
	return &cli.Command{
		Name: "lease", Usage: "Acquire, release, hold and list leases",
		Commands: []*cli.Command{in.acquireCommand(), in.releaseCommand(), in.leaseRunCommand(), in.leaseListCommand()},
	}
}

func leaseTime(ttl *time.Duration) cli.Flag {
	return &cli.DurationFlag{
		Name: "ttl", Destination: ttl, Value: 15 * time.Second, Usage: "how long others wait if the holder dies, 100ms to 24h",
		Validator: func(ttl time.Duration) error {
			if ttl < 100*time.Millisecond || ttl > 24*time.Hour {
				return errors.New("must be between 100ms and 24h")
			}
			return nil
		},
	}
}

func (in *invocation) acquireCommand() *cli.Command {
	var ttl time.Duration
	return &cli.Command{
		Name: "acquire", ArgsUsage: "NAME", Usage: "Acquire a lease and print its fencing token",
		Description: `The lease ends by itself after -ttl. It is not renewed: see lease run. If
another holder has the lease, the exit code is 4.`,
		Flags: in.flags("tenant", leaseTime(&ttl)),
		Action: in.does(func(ctx context.Context, in *invocation) error {
			a, err := call(ctx, in, pb.CoordinatorServiceClient.AcquireLease, &pb.AcquireLeaseRequest{
				TenantId: in.tenant, Name: in.args[0], TtlMs: ttl.Milliseconds(),
			})
			if err != nil {
				return err
			}
			return in.output(a, printf("%d\n", a.GetFencingToken()))
		}),
	}
}

func (in *invocation) releaseCommand() *cli.Command {
	var token int64
	return &cli.Command{
		Name: "release", ArgsUsage: "NAME", Usage: "Release a lease before its end",
		Flags: in.flags("tenant", &cli.Int64Flag{Name: "token", Destination: &token, HideDefault: true, Usage: "`TOKEN` that lease acquire has printed, or $" + tokenVariable}),
		Action: in.does(func(ctx context.Context, in *invocation) error {
			if token <= 0 {
				return wrongUsage("lease release needs -token")
			}
			a, err := call(ctx, in, pb.CoordinatorServiceClient.ReleaseLease, &pb.ReleaseLeaseRequest{
				TenantId: in.tenant, Name: in.args[0], FencingToken: token,
			})
			if err != nil {
				return err
			}
			return in.output(a, printf("released %s\n", in.args[0]))
		}),
	}
}

func (in *invocation) leaseListCommand() *cli.Command {
	var prefix string
	return &cli.Command{
		Name: "list", Usage: "List the leases that are held",
		Description: `LEFT is how long the holder has the lease at most, unless it renews it.`,
		Flags:       in.flags("tenant", &cli.StringFlag{Name: "prefix", Destination: &prefix, Usage: "only leases whose names have this `PREFIX`"}),
		Action:      in.does(func(ctx context.Context, in *invocation) error { return listLeases(ctx, in, prefix) }),
	}
}

func listLeases(ctx context.Context, in *invocation, prefix string) error {
	conn, err := in.endpoint().Dial()
	if err != nil {
		return err
	}
	defer conn.Close()
	leases, err := conn.Leases(ctx, in.tenant, prefix)
	if err != nil {
		return err
	}
	slices.SortFunc(leases, func(a, b *pb.HeldLease) int { return cmp.Compare(a.GetName(), b.GetName()) })
	rows := [][]string{{"NAME", "HOLDER", "TOKEN", "LEFT"}}
	for _, l := range leases {
		left := time.Duration(l.GetLeftMs()) * time.Millisecond
		rows = append(rows, []string{l.GetName(), l.GetHolder(), strconv.FormatInt(l.GetFencingToken(), 10), left.String()})
	}
	return in.output(&pb.ListLeasesResponse{Leases: leases}, func(w io.Writer) error { return table(w, rows) })
}

func (in *invocation) leaseRunCommand() *cli.Command {
	request := client.LeaseRequest{}
	return &cli.Command{
		Name: "run", ArgsUsage: "NAME -- COMMAND...", Usage: "Run a command while holding a lease",
		Description: `The lease is renewed until COMMAND has ended. If it is lost, the process group
of COMMAND gets SIGTERM, and later SIGKILL. A lease that cannot be renewed
counts as lost 5s before its end (a third of -ttl if that is less), so that
COMMAND ends first. Processes that have left the group (see setsid) continue.

The exit code is 4 if another holder has the lease, or if it was lost. Otherwise
it is that of COMMAND: 127 if there is no such command, and 128 plus the signal
if a signal has ended it.

$` + tokenVariable + ` contains the fencing token. COMMAND should send it to
everything that the lease protects, so that tokens lower than an earlier one can
be rejected there: if this program is paused, COMMAND continues. If this program
is killed, COMMAND gets SIGTERM on Linux, but not the processes that it has
started. On other systems all continue.`,
		Flags: in.flags("tenant", leaseTime(&request.TTL),
			&cli.BoolFlag{Name: "wait", Destination: &request.Wait, Usage: "wait while another holder has the lease; -timeout does not limit this"}),
		Action: in.does(func(ctx context.Context, in *invocation) error {
			request.Name, request.Margin = in.args[0], stopTime(request.TTL)
			return runWithLease(ctx, in, request)
		}),
	}
}

func runWithLease(ctx context.Context, in *invocation, request client.LeaseRequest) error {
	ctx, stop := signal.NotifyContext(ctx, syscall.SIGHUP)
	defer stop()
	c, err := in.endpoint().Client(client.Options{Tenant: in.tenant})
	if err != nil {
		return err
	}
	defer c.Close()
	wait := request.Wait
	request.Wait = false
	lease, err := c.Lease(ctx, request)
	if held := (*client.Error)(nil); wait && errors.Is(err, client.ErrLeaseHeld) && errors.As(err, &held) {
		if !in.json {
			fmt.Fprintf(in.Stderr, "waiting: another holder has the lease %s for up to %v, unless it renews it\n", request.Name, held.RetryDelay.Round(time.Millisecond))
		}
		request.Wait = true
		lease, err = c.Lease(ctx, request)
	}
	if err != nil {
		return err
	}
	err = in.execute(lease, request.Margin)
	lost := context.Cause(lease.Context()) == client.ErrLeaseLost
	released := lease.Release()
	switch {
	case lost:
		return &exit{ExitCondition, fmt.Sprintf("the lease %s was lost, and %s was stopped", in.args[0], in.args[1])}
	case err != nil:
		return err
	}
	return released
}

// execute runs the command of lease run until it ends or the lease does. The command may
// take most of margin to end after SIGTERM.
func (in *invocation) execute(lease *client.Lease, margin time.Duration) error {
	// Linux ends the command together with the thread that has started it.
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	command := exec.CommandContext(lease.Context(), in.args[1], in.args[2:]...)
	command.Stdin, command.Stdout, command.Stderr = in.Stdin, in.Stdout, in.Stderr
	command.Env = append(os.Environ(), tokenVariable+"="+strconv.FormatInt(lease.Token(), 10))
	var terminal *os.File
	if f, ok := in.Stdin.(*os.File); ok && in.terminal(f) {
		terminal = f
	}
	send := procgroup.New(command, terminal)
	command.Cancel = func() error { return send(syscall.SIGTERM) }
	command.WaitDelay = margin * 9 / 10 // SIGKILL must come before the lease ends
	err := command.Run()
	if lease.Context().Err() != nil && command.Process != nil {
		_ = send(syscall.SIGKILL) // fails if all have ended
	}
	ended := (*exec.ExitError)(nil)
	switch {
	case errors.Is(err, exec.ErrNotFound), errors.Is(err, fs.ErrNotExist):
		return &exit{exitNoCommand, err.Error()}
	case errors.Is(err, fs.ErrPermission):
		return &exit{exitNotExecutable, err.Error()}
	case !errors.As(err, &ended):
		return err
	}
	if status, ok := ended.Sys().(syscall.WaitStatus); ok && status.Signaled() {
		return &exit{code: exitSignal + int(status.Signal())}
	}
	return &exit{code: ended.ExitCode()}
}

// exit is an error with an exit code of its own. Nothing is printed if text is empty.
type exit struct {
	code int
	text string
}

func (e *exit) Error() string { return cmp.Or(e.text, "exit code "+strconv.Itoa(e.code)) }
