package redis

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/backoff"
)

const (
	// checkEvery is the pause between two checks of the server's settings. Each new connection is checked too.
	checkEvery = time.Second
	// warnEvery replaces checkEvery under Options.MayLoseRecords, where the checks only lead to warnings.
	warnEvery    = time.Minute
	checkTimeout = 5 * time.Second
)

// refusedError is why a server must not keep the records.
type refusedError struct{ losses []string }

func (e *refusedError) Error() string {
	return "the server can lose records, so that a retry takes effect twice: " + strings.Join(e.losses, "; ") +
		`. Change that, use idempotency "cluster", or accept it with may_lose_records`
}

func (*refusedError) Is(target error) bool { return target == coord.ErrUnusable }

// admit fails with a *refusedError if a server can forget a record that it has confirmed, unless that is accepted.
func (o *Options) admit(server settings) error {
	if losses := o.losses(server); len(losses) > 0 && !o.MayLoseRecords {
		return &refusedError{losses}
	}
	return nil
}

// losses describes each way in which a server can forget a confirmed record. What cannot be read counts as one.
func (o *Options) losses(server settings) (found []string) {
	info := server.info
	if _, sentinel := info["sentinel_masters"]; sentinel || info["role"] == "slave" {
		return nil // Neither confirms a record. A replica is judged once it has been promoted.
	}
	add := func(format string, args ...any) { found = append(found, server.name()+fmt.Sprintf(format, args...)) }

	for _, field := range []string{"maxmemory_policy", "connected_slaves"} {
		if _, ok := info[field]; !ok {
			add("does not report %s, so its user needs the command INFO", field)
		}
	}
	if policy, ok := info["maxmemory_policy"]; ok && policy != "noeviction" {
		add("has maxmemory-policy %s, want noeviction", policy)
	}

	// INFO would not do, because it reports appendonly as off while the server loads its file.
	for _, safe := range [][2]string{{"appendonly", "yes"}, {"appendfsync", "always"}} {
		if value, ok := server.config[safe[0]]; !ok {
			add("does not report %s, so its user needs the command CONFIG GET", safe[0])
		} else if value != safe[1] {
			add("has %s %s, want %s", safe[0], value, safe[1])
		}
	}
	if server.config["no-appendfsync-on-rewrite"] == "yes" {
		add("has no-appendfsync-on-rewrite yes, want no")
	}

	// A failover can promote a replica that lacks a record, even with min-replicas-to-write.
	switch replicas, _ := strconv.Atoi(info["connected_slaves"]); {
	case replicas > 0 && o.cluster():
		add("has %d replicas, for which a Redis Cluster cannot wait", replicas)
	case replicas > o.WaitReplicas:
		add("has %d replicas, and writes wait for %d, want wait_replicas = %[1]d", replicas, o.WaitReplicas)
	}
	return found
}

// obstacles describes why a server fails calls, although it loses no record.
func (o *Options) obstacles(server settings) (found []string) {
	info := server.info
	add := func(format string, args ...any) { found = append(found, server.name()+fmt.Sprintf(format, args...)) }
	if info["cluster_enabled"] == "1" && !o.cluster() {
		add("is a node of a Redis Cluster, but is configured as a single server: " +
			"idempotent requests fail if another node has the record")
	}

	replicas, err := strconv.Atoi(info["connected_slaves"])
	if info["role"] == "slave" {
		add("is a replica: it rejects idempotent requests; give the primary's address, " +
			"or the Sentinels' and the primary's name")
	} else if err == nil && replicas < o.WaitReplicas {
		add("has %d replicas, and writes wait for %d: idempotent requests are rejected", replicas, o.WaitReplicas)
	}
	return found
}

// name returns the subject of a sentence about the server, with a space.
func (s settings) name() string {
	if s.address == "" {
		return "Redis "
	}
	return "Redis " + s.address + " "
}

// check reads the settings of all primaries, and refuses further calls or admits them again. The result has the
// warnings for operators, in a fixed order. If a primary does not respond, check fails and changes nothing.
func (s *Store) check(ctx context.Context) (warnings []string, err error) {
	var mu sync.Mutex
	var losses []string
	err = s.client.inspect(ctx, func(server settings) {
		mu.Lock()
		defer mu.Unlock()
		losses = append(losses, s.opts.losses(server)...)
		warnings = append(warnings, s.opts.obstacles(server)...)
	})
	if refused, ok := errors.AsType[*refusedError](err); ok {
		losses = slices.Clone(refused.losses) // The driver gives the same error to other callers.
	} else if err != nil {
		return nil, s.unavailable("check settings", err)
	}
	slices.Sort(losses)
	slices.Sort(warnings)

	switch {
	case len(losses) == 0:
		s.refusal.Store(nil)
	case s.opts.MayLoseRecords:
		warnings = append(warnings, "a retry can take effect twice, as may_lose_records permits: "+
			strings.Join(losses, "; "))
	default:
		refusal := &refusedError{losses}
		s.refusal.Store(refusal)
		warnings = append(warnings, "requests with an idempotency key are rejected: "+refusal.Error())
	}
	return warnings, nil
}

// parseInfo parses the lines NAME:VALUE of an INFO.
func parseInfo(text string) map[string]string {
	info := make(map[string]string)
	for line := range strings.Lines(text) {
		if name, value, ok := strings.Cut(strings.TrimRight(line, "\r\n"), ":"); ok {
			info[name] = value
		}
	}
	return info
}

// watch checks the server's settings until ctx ends, and passes each new warning to Options.Warn.
func (s *Store) watch(ctx context.Context) {
	every := checkEvery
	if s.opts.MayLoseRecords {
		every = warnEvery
	}

	var known []string
	for pause := time.Duration(0); backoff.Sleep(ctx, pause); pause = every {
		asking, cancel := context.WithTimeout(ctx, checkTimeout)
		warnings, err := s.check(asking)
		cancel()
		if err != nil {
			continue // Ping reports a server that is down, and its next connection is checked before any use.
		}

		for _, warning := range warnings {
			if s.opts.Warn != nil && !slices.Contains(known, warning) {
				s.opts.Warn(warning)
			}
		}
		known = warnings
	}
}
