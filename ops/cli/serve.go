package cli

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"

	"github.com/urfave/cli/v3"

	"github.com/pairdb/coordinator/ops/config"
	"github.com/pairdb/coordinator/ops/internal/certs"
	"github.com/pairdb/coordinator/ring"
)

// coordinatorCommand runs a coordinator. It is the root of all other commands.
func (in *invocation) coordinatorCommand() *cli.Command {
	s := config.Source{Env: os.LookupEnv}
	var version bool
	return &cli.Command{
		Name: "coordinator", Usage: "PairDB's coordinator, its storage node and its command line",
		UsageText: "coordinator -dev | -config FILE | COMMAND [flags] [arguments]",
		Flags: []cli.Flag{
			&cli.BoolFlag{Name: "dev", Local: true, Destination: &s.Dev, Usage: "run a whole cluster in this process, without external dependencies"},
			&cli.BoolFlag{Name: "test", Local: true, Destination: &s.Test, Usage: "with -dev, for the tests of applications: keep the data in memory, listen on free ports, print them as one line of JSON, and end when standard input closes"},
			&cli.StringFlag{Name: "config", Local: true, Destination: &s.Path, Usage: "configuration `FILE` (HCL)"},
			&cli.StringFlag{Name: "data", Local: true, Destination: &s.Flags.DataDir, Usage: "data directory `DIR`; default with -dev: a temporary directory"},
			&cli.StringFlag{Name: "listen", Local: true, Destination: &s.Flags.Listen, Usage: "gRPC `ADDR`ess, HOST:PORT; port 0 picks a free port"},
			&cli.BoolFlag{Name: "insecure", Local: true, Destination: &s.Flags.Insecure, Usage: "allow non-loopback addresses without TLS and tokens; everyone who can reach them can read and change all data"},
			&cli.StringFlag{Name: "allowed-hosts", Local: true, Destination: &s.Flags.AllowedHosts, Usage: "comma-separated host `NAMES` under which the HTTP API and the ops port respond without tokens, besides localhost and IP addresses"},
			&cli.StringFlag{Name: "http-listen", Local: true, Destination: &s.Flags.HTTPListen, Usage: "`ADDR`ess of the HTTP API, HOST:PORT; default: none; with -dev: " + config.DevHTTP},
			&cli.StringFlag{Name: "redis-listen", Local: true, Destination: &s.Flags.RedisListen, Usage: "`ADDR`ess for Redis clients, HOST:PORT; default: none; with -dev: " + config.DevRedis},
			&cli.StringFlag{Name: "ops-listen", Local: true, Destination: &s.Flags.OpsListen, Usage: "`ADDR`ess of the HTTP server with health, metrics and the console, HOST:PORT"},
			&cli.StringFlag{Name: "node-id", Local: true, Destination: &s.Flags.NodeID, Usage: "`ID` of this coordinator, unique among coordinators that share a metadata store"},
			&cli.StringFlag{Name: "zone", Local: true, Destination: &s.Flags.Zone, Usage: "`ZONE` where this coordinator runs; replicas in the same zone are asked first"},
			&cli.StringFlag{Name: "log-level", Local: true, Destination: &s.Flags.LogLevel, Usage: "`LEVEL`: trace, debug, info, warn or error"},
			&cli.StringFlag{Name: "log-format", Local: true, Destination: &s.Flags.LogFormat, Usage: "`FORMAT`: json or text"},
			&cli.BoolFlag{Name: "version", Local: true, Destination: &version, Usage: "print the version"},
		},
		Action: in.does(func(ctx context.Context, in *invocation) error {
			switch {
			case version:
				return printVersion(ctx, in)
			case s.Test && !s.Dev:
				return wrongUsage("-test needs -dev")
			case !s.Dev && s.Path == "":
				return wrongUsage("-dev, -config FILE or a command is required")
			}
			return in.ended(in.Coordinator(ctx, s))
		}),
	}
}

// ended prints the error of a process as it is, because it may have several lines.
func (in *invocation) ended(err error) error {
	if err == nil {
		return nil
	}
	fmt.Fprintln(in.Stderr, err)
	return &exit{code: ExitFailed}
}

func (in *invocation) validateCommand() *cli.Command {
	return &cli.Command{
		Name: "validate", ArgsUsage: "FILE", Usage: "Check a configuration file",
		Action: in.does(func(_ context.Context, in *invocation) error {
			if _, err := config.Load(config.Source{Path: in.args[0], Env: os.LookupEnv}); err != nil {
				return in.ended(err)
			}
			_, err := fmt.Fprintf(in.Stdout, "%s: valid\n", in.args[0])
			return err
		}),
	}
}

func (in *invocation) storageCommand() *cli.Command {
	var s config.StorageProcess
	var names, hosts, traces, traceCA string
	return &cli.Command{
		Name: "storage", Usage: "Run a storage node", UsageText: "coordinator storage -id ID -listen ADDR -data DIR [flags]",
		Flags: append([]cli.Flag{
			&cli.StringFlag{Name: "id", Destination: &s.ID, Usage: "`ID` of this node, unique in the cluster; it must not change while the data exists"},
			&cli.StringFlag{Name: "listen", Destination: &s.Listen, Usage: "gRPC `ADDR`ess, HOST:PORT; port 0 picks a free port"},
			&cli.StringFlag{Name: "data", Destination: &s.DataDir, Usage: "data `DIR`ectory"},
			&cli.StringFlag{Name: "advertise", Destination: &s.Advertise, Usage: "`HOST:PORT` at which coordinators reach this node; default: the listen address"},
			&cli.StringFlag{Name: "ops-listen", Destination: &s.OpsListen, Usage: "`ADDR`ess of the HTTP server with health and metrics; empty: none"},
			&cli.StringFlag{Name: "allowed-hosts", Destination: &hosts, Usage: "comma-separated host `NAMES` of -ops-listen besides localhost and IP addresses; health and metrics at a non-loopback address accept any name"},
			&cli.BoolFlag{Name: "pprof", Destination: &s.PProf, Usage: "serve /debug/pprof at -ops-listen; everyone who can reach it can profile this process"},
			&cli.BoolFlag{Name: "sync", Destination: &s.Sync, Value: true, Usage: "sync writes to disk before acknowledging them; with -sync=false they survive a crash of the process, but not of the machine"},
			&cli.StringFlag{Name: "memory", Usage: "`SIZE` that the process stays within, such as 4GiB; most of it caches keys; default: four fifths of the cgroup's limit, or a quarter of the machine's memory",
				Validator: func(text string) (err error) {
					s.Memory, err = config.ParseMemory(text)
					return err
				}},
			&cli.Int64Flag{Name: "watch-log", Destination: &s.WatchLog, Value: 64, Usage: "`MIB` of disk space for changes of the last hour, so that clients that watch keys can continue after an absence"},
			&cli.StringFlag{Name: "log-level", Destination: &s.Logging.Level, Value: config.DefaultLogLevel, Usage: "`LEVEL`: trace, debug, info, warn or error"},
			&cli.StringFlag{Name: "log-format", Destination: &s.Logging.Format, Value: config.DefaultLogFormat, Usage: "`FORMAT`: json or text"},
			&cli.BoolFlag{Name: "insecure", Destination: &s.Insecure, Usage: "allow non-loopback addresses without client certificates; everyone who can reach them can read and change all data"},
			&cli.StringFlag{Name: "tls-cert", Destination: &s.TLS.Cert, Sources: fromEnv("STORAGE_TLS_CERT"), Usage: "PEM `FILE`: server certificate, which enables TLS"},
			&cli.StringFlag{Name: "tls-key", Destination: &s.TLS.Key, Sources: fromEnv("STORAGE_TLS_KEY"), Usage: "PEM `FILE`: private key of -tls-cert"},
			&cli.StringFlag{Name: "tls-client-ca", Destination: &s.TLS.CA, Sources: fromEnv("STORAGE_TLS_CLIENT_CA"), Usage: "PEM `FILE`: require client certificates signed by these authorities"},
			&cli.StringFlag{Name: "tls-client-names", Destination: &names, Value: certs.CoordinatorName, Sources: fromEnv("STORAGE_TLS_CLIENT_NAMES"),
				Usage: "comma-separated DNS `NAMES`; a client certificate must be valid for one of them; *: any name"},
			&cli.StringFlag{Name: "trace-endpoint", Destination: &traces, Usage: "`HOST:PORT` of an OpenTelemetry collector (OTLP over gRPC) for spans of traced operations; http://HOST:PORT means no TLS; $OTEL_EXPORTER_OTLP_HEADERS sets headers; empty: no traces"},
			&cli.StringFlag{Name: "trace-ca", Destination: &traceCA, Usage: "PEM `FILE`: certificate authorities for -trace-endpoint; default: the system's"},
		}, joinFlags(&s.Join)...),
		Action: in.does(func(ctx context.Context, in *invocation) (err error) {
			if s.Tracing, err = tracing(traces, traceCA); err != nil {
				return wrongUsage("-trace-endpoint: %w", err)
			}
			if s.AllowedHosts, err = config.ParseAllowedHosts(hosts); err != nil {
				return wrongUsage("-allowed-hosts: %w", err)
			}
			if s.TLS.CA != "" && names != "*" {
				s.TLS.Names = strings.Split(names, ",")
			}
			if err := s.Check(); err != nil {
				return &usageError{err}
			}
			return in.ended(in.Storage(ctx, s))
		}),
	}
}

// tracing returns where spans go, nil without an endpoint.
func tracing(endpoint, ca string) (*config.Tracing, error) {
	if endpoint == "" {
		if ca != "" {
			return nil, errors.New("-trace-ca needs it")
		}
		return nil, nil
	}
	t := config.DefaultTracing()
	t.TLS.CA = ca
	if err := t.SetEndpoint(endpoint); err != nil {
		return nil, err
	}
	if t.Insecure && ca != "" {
		return nil, errors.New("http:// cannot be combined with -trace-ca")
	}
	return t, nil
}

func joinFlags(j *config.Join) []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "join", Destination: &j.Coordinator, Usage: "register with the coordinator at `HOST:PORT`, or with one of several with commas between; retried until it succeeds"},
		&cli.Int32Flag{Name: "virtual-nodes", Destination: &j.VirtualNodes, Usage: "weight of this node when it joins, as a `NUMBER` of virtual nodes; 0 means " + strconv.Itoa(ring.DefaultVirtualNodes)},
		&cli.StringFlag{Name: "zone", Destination: &j.Zone, Sources: fromEnv("STORAGE_ZONE"), Usage: "`ZONE` where this node runs, for -join; replicas of a key are in distinct zones"},
		&cli.StringFlag{Name: "token-file", Destination: &j.TokenFile, Usage: "`FILE` with the bearer token for -join, with the role storage; default: the token in $COORDINATOR_TOKEN"},
		&cli.StringFlag{Name: "ca", Destination: &j.CA, Sources: fromEnv("COORDINATOR_CA"), Usage: "PEM `FILE`: use TLS for -join and trust these certificate authorities"},
		&cli.StringFlag{Name: "cert", Destination: &j.Cert, Sources: fromEnv("COORDINATOR_CERT"), Usage: "PEM `FILE`: client certificate for -join; needs -key"},
		&cli.StringFlag{Name: "key", Destination: &j.Key, Sources: fromEnv("COORDINATOR_KEY"), Usage: "PEM `FILE`: private key of -cert"},
	}
}
