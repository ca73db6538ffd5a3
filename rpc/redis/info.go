package redis

import (
	"bytes"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/keyname"
	"github.com/pairdb/coordinator/rpc/redis/internal/command"
	"github.com/pairdb/coordinator/rpc/redis/internal/resp"
)

// redisVersion is the release of Redis whose replies clients can expect. Some clients expect
// a cluster if the version is 8 or later.
const redisVersion = "7.2.0"

// infoSection is a part of the reply to INFO.
type infoSection struct {
	title string
	lines []string
}

func parseInfo(c *connection, args [][]byte) command.Task {
	named := func(name string) bool {
		return slices.ContainsFunc(args[1:], func(argument []byte) bool {
			return strings.EqualFold(string(argument), name)
		})
	}
	all := len(args) == 1 || named("all") || named("default") || named("everything")
	s := c.server
	loading := resp.Boolean(c.session.loading())
	uptime := int(time.Since(s.started).Seconds())
	sections := slices.DeleteFunc([]infoSection{
		{"Server", []string{"redis_version:" + redisVersion, "redis_mode:standalone",
			"pairdb_version:" + s.opts.Version,
			fmt.Sprint("process_id:", os.Getpid()), fmt.Sprint("uptime_in_seconds:", uptime),
			fmt.Sprint("uptime_in_days:", uptime/(24*60*60))}},
		{
			"Clients", []string{
				fmt.Sprint("connected_clients:", s.Connections()),
				fmt.Sprint("maxclients:", s.opts.MaxConnections), "blocked_clients:0",
			},
		},
		{"Memory", []string{"maxmemory:0", "maxmemory_policy:noeviction"}},
		{"Persistence", []string{fmt.Sprint("loading:", loading.Int())}},
		{"Stats", []string{fmt.Sprint("total_connections_received:", s.lastID.Load()), "evicted_keys:0"}},
		{"Replication", []string{"role:master", "connected_slaves:0"}},
		{"Cluster", []string{"cluster_enabled:0"}},
		{"Keyspace", nil},
	}, func(s infoSection) bool { return !all && !named(s.title) })
	fresh := named("keyspace")
	if (!all && !fresh) || c.session.closed != nil || c.session.noTenant || c.noDatabase {
		return command.Replied(formatInfo(sections))
	}
	// The count may come from a cache, which the gate does not see. Clients send a plain INFO when they connect.
	switch err := c.session.caller.MayRead(c.session.tenant, ""); {
	case err != nil && fresh:
		return command.Replied(rejection(c.session.fail(err, true)))
	case err != nil:
		return command.Replied(formatInfo(sections[:len(sections)-1]))
	}
	return command.Task{Serial: func(command.Keyspace) resp.Reply {
		counted := c.session.countKeys(fresh)
		keyspace := &sections[len(sections)-1]
		for db, n := range counted.databases {
			if n.keys.all > 0 {
				keyspace.lines = append(keyspace.lines, fmt.Sprintf("db%d:keys=%d,expires=%d,avg_ttl=0",
					db, counted.estimate(n.keys), counted.estimate(n.expiring)))
			}
		}
		return formatInfo(sections)
	}}
}

func formatInfo(sections []infoSection) resp.Reply {
	var lines []string
	for _, s := range sections {
		lines = slices.Concat(lines, []string{"# " + s.title}, s.lines, []string{""})
	}
	return resp.Verbatim([]byte(strings.Join(lines, "\r\n")))
}

// maxConfigPatterns limits the work of CONFIG GET.
const maxConfigPatterns = 256

func parseConfig(c *connection, args [][]byte) command.Task {
	switch {
	case !strings.EqualFold(string(args[1]), "GET"):
		return command.Refused(resp.Unsupported,
			"unknown subcommand '"+resp.Printable(args[1])+"'. Only CONFIG GET is supported.")
	case len(args) == 2 || len(args) > 2+maxConfigPatterns:
		return command.AbortsMulti(command.ArityError("config|get"))
	}
	var patterns []command.Glob
	for _, pattern := range args[2:] {
		if g, _, possible := command.CompileGlob(bytes.ToLower(pattern)); possible {
			patterns = append(patterns, g)
		}
	}
	var found []resp.Reply
	for _, setting := range [][2]string{
		{"appendfsync", "always"}, {"appendonly", "yes"}, {"cluster-enabled", "no"},
		{"databases", strconv.Itoa(keyname.Databases)},
		{"maxclients", strconv.Itoa(c.server.opts.MaxConnections)},
		{"maxmemory", "0"}, {"maxmemory-policy", "noeviction"},
		{"notify-keyspace-events", ""}, {"proto-max-bulk-len", strconv.Itoa(coord.MaxValueBytes)},
		{"save", ""}, {"timeout", "0"},
	} {
		if slices.ContainsFunc(patterns, func(g command.Glob) bool { return g.Matches(setting[0]) }) {
			found = append(found, resp.String(setting[0]), resp.String(setting[1]))
		}
	}
	return command.Replied(resp.Map(found...))
}

// parseRole describes a master at replication offset 0 without replicas, because every coordinator takes writes.
func parseRole(*connection, [][]byte) command.Task {
	return command.Replied(resp.Array(resp.String("master"), resp.Integer(0), resp.Array()))
}
