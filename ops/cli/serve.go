package cli

import (
	"context"
	"errors"
	"fmt"
	"os"
	"runtime"
	"strconv"
	"strings"

	"github.com/urfave/cli/v3"

	"github.com/pairdb/coordinator/ops/config"
	"github.com/pairdb/coordinator/ops/internal/certs"
	"github.com/pairdb/coordinator/ring"
)

// processCommands are the commands that run a coordinator or a storage node, and "validate" and "version".
type processCommands struct {
	env Env
	out *terminal

	version                                           bool
	source                                            config.Source
	storage                                           config.StorageProcess
	clientNames, allowedHosts, traceEndpoint, traceCA string
}

// coordinatorCommand returns the root command, which runs a coordinator.
func (g *processCommands) coordinatorCommand() *cli.Command {
	return &cli.Command{
		Name: "coordinator", Usage: "PairDB's coordinator, its storage node and its command line",
		UsageText: "coordinator -dev | -config FILE | COMMAND [flags] [arguments]",
		Flags: []cli.Flag{
			&cli.BoolFlag{
				Name: "dev", Local: true, Destination: &g.source.Dev,
				Usage: "run a whole cluster in this process, without external dependencies",
			},
			&cli.BoolFlag{
				Name: "test", Local: true, Destination: &g.source.Test,
				Usage: "with -dev, for the tests of applications: keep the data in memory, listen on free ports, print them as one line of JSON, and end when standard input closes",
			},
			&cli.StringFlag{
				Name: "config", Local: true, Destination: &g.source.Path, Usage: "configuration `FILE` (HCL)",
			},
			g.storageNodeFlag(),
			memoryFlag(&g.source.Flags.Memory,
				"with -storage-node: `SIZE` that the process stays within, such as 4GiB; default: four fifths of the cgroup's limit, or half of the machine's memory"),
			&cli.StringFlag{
				Name: "data", Local: true, Destination: &g.source.Flags.DataDir,
				Usage: "data directory `DIR`; default with -dev: a temporary directory",
			},
			&cli.StringFlag{
				Name: "listen", Local: true, Destination: &g.source.Flags.Listen,
				Usage: "gRPC `ADDR`ess, HOST:PORT; port 0 picks a free port",
			},
			&cli.BoolFlag{
				Name: "insecure", Local: true, Destination: &g.source.Flags.Insecure,
				Usage: "allow non-loopback addresses without TLS and tokens; everyone who can reach them can read and change all data",
			},
			&cli.StringFlag{
				Name: "allowed-hosts", Local: true, Destination: &g.source.Flags.AllowedHosts,
				Usage: "comma-separated host `NAMES` under which the HTTP API and the ops port respond without tokens, besides localhost and IP addresses",
			},
			&cli.StringFlag{
				Name: "http-listen", Local: true, Destination: &g.source.Flags.HTTPListen,
				Usage: "`ADDR`ess of the HTTP API, HOST:PORT; default: none; with -dev: " + config.DevHTTP,
			},
			&cli.StringFlag{
				Name: "redis-listen", Local: true, Destination: &g.source.Flags.RedisListen,
				Usage: "`ADDR`ess for Redis clients, HOST:PORT; default: none; with -dev: " + config.DevRedis,
			},
			&cli.StringFlag{
				Name: "ops-listen", Local: true, Destination: &g.source.Flags.OpsListen,
				Usage: "`ADDR`ess of the HTTP server with health, metrics and the console, HOST:PORT",
			},
			&cli.StringFlag{
				Name: "node-id", Local: true, Destination: &g.source.Flags.NodeID,
				Usage: "`ID` of this coordinator, unique among coordinators that share a metadata store",
			},
			&cli.StringFlag{
				Name: "zone", Local: true, Destination: &g.source.Flags.Zone,
				Usage: "`ZONE` where this coordinator runs; replicas in the same zone are asked first",
			},
			&cli.StringFlag{
				Name: "log-level", Local: true, Destination: &g.source.Flags.LogLevel,
				Usage: "`LEVEL`: trace, debug, info, warn or error",
			},
			&cli.StringFlag{
				Name: "log-format", Local: true, Destination: &g.source.Flags.LogFormat,
				Usage: "`FORMAT`: json or text",
			},
			&cli.BoolFlag{Name: "version", Local: true, Destination: &g.version, Usage: "print the version"},
		},
		Action: func(ctx context.Context, cmd *cli.Command) error {
			switch {
			case g.version:
				return g.printVersion(ctx, cmd)
			case g.source.Test && !g.source.Dev:
				return wrongUsage("-test needs -dev")
			case !g.source.Dev && g.source.Path == "":
				return wrongUsage("-dev, -config FILE or a command is required")
			}
			g.source.Env = os.LookupEnv
			return g.ended(g.env.Coordinator(ctx, g.source))
		},
	}
}

func (g *processCommands) storageNodeFlag() cli.Flag {
	return &cli.StringFlag{Name: "storage-node", Local: true, Destination: &g.source.Flags.StorageNode,
		Usage: "the process also runs the storage node of the block storage_node \"`ID`\", with its data in the data directory",
		Validator: func(id string) error {
			if id == "" { // An unset variable must not start a process without its node.
				return errors.New("want the label of a storage_node block")
			}
			return nil
		}}
}

func memoryFlag(bytes *int64, usage string) cli.Flag {
	return &cli.StringFlag{Name: "memory", Local: true, Usage: usage, Validator: func(text string) (err error) {
		*bytes, err = config.ParseMemory(text)
		return err
	}}
}

// ended prints the error of a coordinator or storage node verbatim, because the error may have several lines.
func (g *processCommands) ended(err error) error {
	if err == nil {
		return nil
	}
	fmt.Fprintln(g.out.stderr, err)
	return &exit{code: ExitFailed}
}

func (g *processCommands) validateCommand() *cli.Command {
	return &cli.Command{
		Name: "validate", ArgsUsage: "FILE", Usage: "Check a configuration file",
		Flags: []cli.Flag{g.storageNodeFlag()},
		Action: func(_ context.Context, cmd *cli.Command) error {
			flags := config.Flags{StorageNode: g.source.Flags.StorageNode}
			cfg, err := config.Load(config.Source{Path: args(cmd)[0], Env: os.LookupEnv, Flags: flags})
			if err != nil {
				return g.ended(err)
			}
			for _, warning := range cfg.Warnings {
				fmt.Fprintln(g.out.stderr, "warning:", warning)
			}
			_, err = fmt.Fprintf(g.out.stdout, "%s: valid\n", args(cmd)[0])
			return err
		},
	}
}

func (g *processCommands) storageCommand() *cli.Command {
	return &cli.Command{
		Name: "storage", Usage: "Run a storage node",
		UsageText: "coordinator storage -id ID -listen ADDR -data DIR [flags]",
		Flags: append([]cli.Flag{
			&cli.StringFlag{
				Name: "id", Destination: &g.storage.ID,
				Usage: "`ID` of this node, unique in the cluster; it must not change while the data exists",
			},
			&cli.StringFlag{
				Name: "listen", Destination: &g.storage.Listen,
				Usage: "gRPC `ADDR`ess, HOST:PORT; port 0 picks a free port",
			},
			&cli.StringFlag{Name: "data", Destination: &g.storage.DataDir, Usage: "data `DIR`ectory"},
			&cli.StringFlag{
				Name: "advertise", Destination: &g.storage.Advertise,
				Usage: "`HOST:PORT` at which coordinators reach this node; default: the listen address",
			},
			&cli.StringFlag{
				Name: "ops-listen", Destination: &g.storage.OpsListen,
				Usage: "`ADDR`ess of the HTTP server with health and metrics; empty: none",
			},
			&cli.StringFlag{
				Name: "allowed-hosts", Destination: &g.allowedHosts,
				Usage: "comma-separated host `NAMES` of -ops-listen besides localhost and IP addresses; health and metrics at a non-loopback address accept any name",
			},
			&cli.BoolFlag{
				Name: "pprof", Destination: &g.storage.PProf,
				Usage: "serve /debug/pprof at -ops-listen; everyone who can reach it can profile this process",
			},
			&cli.BoolFlag{
				Name: "sync", Destination: &g.storage.Sync, Value: true,
				Usage: "sync writes to disk before acknowledging them; with -sync=false they survive a crash of the process, but not of the machine",
			},
			memoryFlag(&g.storage.Memory,
				"`SIZE` that the process stays within, such as 4GiB; most of it caches keys; default: four fifths of the cgroup's limit, or a quarter of the machine's memory"),
			&cli.Int64Flag{
				Name: "watch-log", Destination: &g.storage.WatchLog, Value: config.DefaultWatchLog,
				Usage: "`MIB` of disk space for changes of the last hour, so that clients that watch keys can continue after an absence",
			},
			&cli.StringFlag{
				Name: "log-level", Destination: &g.storage.Logging.Level, Value: config.DefaultLogLevel,
				Usage: "`LEVEL`: trace, debug, info, warn or error",
			},
			&cli.StringFlag{
				Name: "log-format", Destination: &g.storage.Logging.Format,
				Value: config.DefaultLogFormat, Usage: "`FORMAT`: json or text",
			},
			&cli.BoolFlag{
				Name: "insecure", Destination: &g.storage.Insecure,
				Usage: "allow non-loopback addresses without client certificates; everyone who can reach them can read and change all data",
			},
			&cli.StringFlag{
				Name: "tls-cert", Destination: &g.storage.TLS.Cert, Sources: fromEnv("STORAGE_TLS_CERT"),
				Usage: "PEM `FILE`: server certificate, which enables TLS",
			},
			&cli.StringFlag{
				Name: "tls-key", Destination: &g.storage.TLS.Key, Sources: fromEnv("STORAGE_TLS_KEY"),
				Usage: "PEM `FILE`: private key of -tls-cert",
			},
			&cli.StringFlag{
				Name: "tls-client-ca", Destination: &g.storage.TLS.CA, Sources: fromEnv("STORAGE_TLS_CLIENT_CA"),
				Usage: "PEM `FILE`: require client certificates signed by these authorities",
			},
			&cli.StringFlag{Name: "tls-client-names", Destination: &g.clientNames,
				Value: certs.CoordinatorName, Sources: fromEnv("STORAGE_TLS_CLIENT_NAMES"),
				Usage: "comma-separated DNS `NAMES`; a client certificate must be valid for one of them; *: any name"},
			&cli.StringFlag{
				Name: "trace-endpoint", Destination: &g.traceEndpoint,
				Usage: "`HOST:PORT` of an OpenTelemetry collector (OTLP over gRPC) for spans of traced operations; http://HOST:PORT means no TLS; $OTEL_EXPORTER_OTLP_HEADERS sets headers; empty: no traces",
			},
			&cli.StringFlag{
				Name: "trace-ca", Destination: &g.traceCA,
				Usage: "PEM `FILE`: certificate authorities for -trace-endpoint; default: the system's",
			},
		}, joinFlags(&g.storage.Join)...),
		Action: func(ctx context.Context, _ *cli.Command) (err error) {
			if g.storage.Tracing, err = tracing(g.traceEndpoint, g.traceCA); err != nil {
				return wrongUsage("-trace-endpoint: %w", err)
			}
			if g.storage.AllowedHosts, err = config.ParseAllowedHosts(g.allowedHosts); err != nil {
				return wrongUsage("-allowed-hosts: %w", err)
			}
			if g.storage.TLS.CA != "" && g.clientNames != "*" {
				g.storage.TLS.Names = strings.Split(g.clientNames, ",")
			}
			if err := g.storage.Check(); err != nil {
				return &usageError{err}
			}
			return g.ended(g.env.Storage(ctx, g.storage))
		},
	}
}

// tracing returns the settings for -trace-endpoint and -trace-ca, or nil without an endpoint.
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
		&cli.StringFlag{
			Name: "join", Destination: &j.Coordinator,
			Usage: "register with the coordinator at `HOST:PORT`, or with one of several with commas between; retried until it succeeds",
		},
		&cli.Int32Flag{
			Name: "virtual-nodes", Destination: &j.VirtualNodes,
			Usage: "weight of this node when it joins, as a `NUMBER` of virtual nodes; 0 means " +
				strconv.Itoa(ring.DefaultVirtualNodes),
		},
		&cli.StringFlag{
			Name: "zone", Destination: &j.Zone, Sources: fromEnv("STORAGE_ZONE"),
			Usage: "`ZONE` where this node runs, for -join; replicas of a key are in distinct zones",
		},
		&cli.StringFlag{
			Name: "token-file", Destination: &j.TokenFile,
			Usage: "`FILE` with the bearer token for -join, with the role storage; default: the token in $COORDINATOR_TOKEN",
		},
		&cli.StringFlag{
			Name: "ca", Destination: &j.CA, Sources: fromEnv("COORDINATOR_CA"),
			Usage: "PEM `FILE`: use TLS for -join and trust these certificate authorities",
		},
		&cli.StringFlag{
			Name: "cert", Destination: &j.Cert, Sources: fromEnv("COORDINATOR_CERT"),
			Usage: "PEM `FILE`: client certificate for -join; needs -key",
		},
		&cli.StringFlag{
			Name: "key", Destination: &j.Key, Sources: fromEnv("COORDINATOR_KEY"),
			Usage: "PEM `FILE`: private key of -cert",
		},
	}
}

func (g *processCommands) versionCommand() *cli.Command {
	return &cli.Command{
		Name: "version", Usage: "Print the version, commit and Go version",
		Flags: []cli.Flag{g.out.jsonFlag()}, Action: g.printVersion,
	}
}

func (g *processCommands) printVersion(_ context.Context, _ *cli.Command) error {
	v := struct {
		Version string `json:"version"`
		Commit  string `json:"commit"`
		Go      string `json:"go"`
	}{g.env.Version, g.env.Commit, runtime.Version()}
	return g.out.object(v, fmt.Sprintf("coordinator %s (commit %s, %s)\n", v.Version, v.Commit, v.Go))
}
