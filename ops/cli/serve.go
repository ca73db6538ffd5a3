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
	"github.com/pairdb/coordinator/ops/internal/service"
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
	given := &g.source.Flags
	return &cli.Command{
		Name: "coordinator", Usage: "PairDB's coordinator, its storage node and its command line",
		UsageText: "coordinator -dev | -config FILE | COMMAND [flags] [arguments]",
		Flags: local(
			boolFlag(&g.source.Dev, "dev", "run a whole cluster in this process, without external dependencies"),
			boolFlag(&g.source.Test, "test",
				"with -dev, for the tests of applications: keep the data in memory, listen on free ports, "+
					"print them as one line of JSON, and end when standard input closes"),
			stringFlag(&g.source.Path, "config", "configuration `FILE` (HCL)"),
			g.storageNodeFlag(),
			memoryFlag(&given.Memory,
				"with -storage-node: `SIZE` that the process stays within, such as 4GiB; default: "+
					"four fifths of the cgroup's limit, or half of the machine's memory"),
			stringFlag(&given.DataDir, "data", "data directory `DIR`; default with -dev: a temporary directory"),
			stringFlag(&given.Listen, "listen", "gRPC `ADDR`ess, HOST:PORT; port 0 picks a free port"),
			boolFlag(&given.Insecure, "insecure",
				"allow non-loopback addresses without TLS and tokens; "+
					"everyone who can reach them can read and change all data"),
			stringFlag(&given.AllowedHosts, "allowed-hosts",
				"comma-separated host `NAMES` under which the HTTP API and the ops port respond without tokens, "+
					"besides localhost and IP addresses"),
			stringFlag(&given.HTTPListen, "http-listen",
				"`ADDR`ess of the HTTP API, HOST:PORT; default: none; with -dev: "+config.DevHTTP),
			stringFlag(&given.RedisListen, "redis-listen",
				"`ADDR`ess for Redis clients, HOST:PORT; default: none; with -dev: "+config.DevRedis),
			stringFlag(&given.OpsListen, "ops-listen",
				"`ADDR`ess of the HTTP server with health, metrics and the console, HOST:PORT"),
			stringFlag(&given.NodeID, "node-id",
				"`ID` of this coordinator, unique among coordinators that share a metadata store"),
			stringFlag(&given.Zone, "zone",
				"`ZONE` where this coordinator runs; replicas in the same zone are asked first"),
			stringFlag(&given.LogLevel, "log-level", "`LEVEL`: trace, debug, info, warn or error"),
			stringFlag(&given.LogFormat, "log-format", "`FORMAT`: json or text"),
			boolFlag(&g.version, "version", "print the version"),
		),
		Action: func(ctx context.Context, cmd *cli.Command) error {
			g.source.Env = os.LookupEnv
			switch {
			case g.version:
				return g.printVersion(ctx, cmd)
			case g.source.Test && !g.source.Dev:
				return wrongUsage("-test needs -dev")
			case !g.source.Dev && g.source.Path == "" && !g.source.NamesStores():
				return wrongUsage("-dev, -config FILE or a command is required")
			}
			return g.ended(g.env.Coordinator(ctx, g.source))
		},
	}
}

func (g *processCommands) storageNodeFlag() cli.Flag {
	return &cli.StringFlag{Name: "storage-node", Local: true, Destination: &g.source.Flags.StorageNode,
		Usage: "the process also runs the storage node of the block storage_node \"`ID`\", " +
			"with its data in the data directory",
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
	service.PrintError(g.out.stderr, err)
	if service.EndsRestarts(err) {
		return &exit{code: service.ExitInvalid}
	}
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
			stringFlag(&g.storage.ID, "id",
				"`ID` of this node, unique in the cluster; it must not change while the data exists"),
			stringFlag(&g.storage.Listen, "listen", "gRPC `ADDR`ess, HOST:PORT; port 0 picks a free port"),
			stringFlag(&g.storage.DataDir, "data", "data `DIR`ectory"),
			stringFlag(&g.storage.Advertise, "advertise",
				"`HOST:PORT` at which coordinators reach this node; default: the listen address"),
			stringFlag(&g.storage.OpsListen, "ops-listen",
				"`ADDR`ess of the HTTP server with health and metrics; empty: none"),
			stringFlag(&g.allowedHosts, "allowed-hosts",
				"comma-separated host `NAMES` of -ops-listen besides localhost and IP addresses; "+
					"health and metrics at a non-loopback address accept any name"),
			boolFlag(&g.storage.PProf, "pprof",
				"serve /debug/pprof at -ops-listen; everyone who can reach it can profile this process"),
			&cli.BoolFlag{
				Name: "sync", Destination: &g.storage.Sync, Value: true,
				Usage: "sync writes to disk before acknowledging them; " +
					"with -sync=false they survive a crash of the process, but not of the machine",
			},
			memoryFlag(&g.storage.Memory,
				"`SIZE` that the process stays within, such as 4GiB; most of it caches keys; default: "+
					"four fifths of the cgroup's limit, or a quarter of the machine's memory"),
			&cli.Int64Flag{
				Name: "watch-log", Destination: &g.storage.WatchLog, Value: config.DefaultWatchLog,
				Usage: "`MIB` of disk space for changes of the last hour, so that clients that watch keys can " +
					"continue after an absence",
			},
			&cli.StringFlag{
				Name: "log-level", Destination: &g.storage.Logging.Level, Value: config.DefaultLogLevel,
				Usage: "`LEVEL`: trace, debug, info, warn or error",
			},
			&cli.StringFlag{
				Name: "log-format", Destination: &g.storage.Logging.Format,
				Value: config.DefaultLogFormat, Usage: "`FORMAT`: json or text",
			},
			boolFlag(&g.storage.Insecure, "insecure",
				"allow non-loopback addresses without client certificates; "+
					"everyone who can reach them can read and change all data"),
			envFlag(&g.storage.TLS.Cert, "tls-cert", "STORAGE_TLS_CERT",
				"PEM `FILE`: server certificate, which enables TLS"),
			envFlag(&g.storage.TLS.Key, "tls-key", "STORAGE_TLS_KEY", "PEM `FILE`: private key of -tls-cert"),
			envFlag(&g.storage.TLS.CA, "tls-client-ca", "STORAGE_TLS_CLIENT_CA",
				"PEM `FILE`: require client certificates signed by these authorities"),
			&cli.StringFlag{Name: "tls-client-names", Destination: &g.clientNames,
				Value: certs.CoordinatorName, Sources: fromEnv("STORAGE_TLS_CLIENT_NAMES"),
				Usage: "comma-separated DNS `NAMES`; a client certificate must be valid for one of them; *: any name"},
			stringFlag(&g.traceEndpoint, "trace-endpoint",
				"`HOST:PORT` of an OpenTelemetry collector (OTLP over gRPC) for spans of traced operations; "+
					"http://HOST:PORT means no TLS; $OTEL_EXPORTER_OTLP_HEADERS sets headers; empty: no traces"),
			stringFlag(&g.traceCA, "trace-ca",
				"PEM `FILE`: certificate authorities for -trace-endpoint; default: the system's"),
		}, joinFlags(&g.storage.Join)...),
		Action: func(ctx context.Context, cmd *cli.Command) (err error) {
			if g.storage.Tracing, err = tracing(g.traceEndpoint, g.traceCA); err != nil {
				return wrongUsage("-trace-endpoint: %w", err)
			}
			if g.storage.AllowedHosts, err = config.ParseAllowedHosts(g.allowedHosts); err != nil {
				return wrongUsage("-allowed-hosts: %w", err)
			}
			if g.storage.TLS.CA == "" && g.clientNames != "*" && cmd.IsSet("tls-client-names") {
				return wrongUsage("-tls-client-names needs -tls-client-ca, without which no client is checked")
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
	// A storage node starts no traces, because a call without a trace is a coordinator's background work.
	t.Exporter.SampleRatio = 0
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
		stringFlag(&j.Coordinator, "join",
			"register with the coordinator at `HOST:PORT`, or with one of several with commas between; "+
				"retried until it succeeds"),
		&cli.Int32Flag{
			Name: "virtual-nodes", Destination: &j.VirtualNodes,
			Usage: "weight of this node when it joins, as a `NUMBER` of virtual nodes; 0 means " +
				strconv.Itoa(ring.DefaultVirtualNodes),
		},
		envFlag(&j.Zone, "zone", "STORAGE_ZONE",
			"`ZONE` where this node runs, for -join; replicas of a key are in distinct zones"),
		stringFlag(&j.TokenFile, "token-file",
			"`FILE` with the bearer token for -join, with the role storage; default: the token in $COORDINATOR_TOKEN"),
		envFlag(&j.CA, "ca", "COORDINATOR_CA", "PEM `FILE`: use TLS for -join and trust these certificate authorities"),
		envFlag(&j.Cert, "cert", "COORDINATOR_CERT", "PEM `FILE`: client certificate for -join; needs -key"),
		envFlag(&j.Key, "key", "COORDINATOR_KEY", "PEM `FILE`: private key of -cert"),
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
