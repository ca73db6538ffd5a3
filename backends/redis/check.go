package redis

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/pairdb/coordinator/coord/backoff"
)

const (
	checkEvery = time.Minute
	// checkAgain is the pause after a failed attempt to read the Redis server's settings.
	checkAgain   = 5 * time.Second
	checkTimeout = 5 * time.Second
)

// Check returns a sentence for each server setting that may lose records or cannot be read, in a fixed order.
// In a cluster, Check asks all primaries, and fails if any primary does not respond.
func (s *Store) Check(ctx context.Context) ([]string, error) {
	var mu sync.Mutex
	var all []string
	err := s.client.inspect(ctx, func(server settings) {
		risks := s.risks(parseInfo(server.info), server.appendFsync)
		mu.Lock()
		defer mu.Unlock()
		for _, risk := range risks {
			if server.address != "" {
				risk = server.address + ": " + risk
			}
			all = append(all, "Redis "+risk)
		}
	})
	if err != nil {
		return nil, s.unavailable("check settings", err)
	}
	slices.Sort(all)
	return all, nil
}

// risks describes how a server may lose records, given the server's INFO and appendfsync setting.
func (s *Store) risks(info map[string]string, fsync string) []string {
	var risks []string
	add := func(format string, args ...any) { risks = append(risks, fmt.Sprintf(format, args...)) }
	if info["role"] == "slave" {
		add("is a replica: it rejects idempotent requests; give the primary's address, " +
			"or the Sentinels' and the primary's name")
	}
	if info["cluster_enabled"] == "1" && !s.opts.cluster() {
		add("is a node of a Redis Cluster, but is configured as a single server: " +
			"idempotent requests fail if another node has the record")
	}
	if policy, ok := info["maxmemory_policy"]; ok && policy != "noeviction" {
		when := "when its memory is full"
		if info["maxmemory"] == "0" {
			when = "once maxmemory is set and reached"
		}
		add("has maxmemory-policy %s: %s it drops idempotency records, and a repeated request may take effect twice; "+
			"set it to noeviction",
			policy, when)
	}
	switch {
	case info["aof_enabled"] == "0":
		add("has appendonly off: a restart loses idempotency records, and a repeated request may take effect twice; " +
			"set it to yes")
	case info["aof_enabled"] == "1" && fsync == "":
		add("does not permit CONFIG GET, so appendfsync cannot be checked: unless it is always, " +
			"a crash of its machine may lose idempotency records")
	case fsync == "no":
		add("has appendfsync no: a crash of its machine may lose the idempotency records of half a minute; " +
			"set it to everysec or always")
	}
	replicas, err := strconv.Atoi(info["connected_slaves"])
	wait := s.opts.WaitReplicas
	switch {
	case err != nil || info["role"] == "slave":
	case replicas < wait:
		add("has %d replicas, and writes wait for %d: idempotent requests are rejected", replicas, wait)
	case replicas > 0 && s.opts.cluster():
		add("has %d replicas, and a cluster cannot wait for them: a failover may lose idempotency records; "+
			"the cluster store loses none", replicas)
	case replicas > wait:
		add("has %d replicas, and writes wait for %d: a failover may lose idempotency records, "+
			"even with min-replicas-to-write; set wait_replicas = %[1]d",
			replicas, wait)
	}
	for _, field := range []string{"maxmemory_policy", "aof_enabled", "connected_slaves"} {
		if _, ok := info[field]; !ok {
			add("does not report %s, so it cannot be checked: the server may lose idempotency records", field)
		}
	}
	return risks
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

// watch periodically checks the Redis server's settings until ctx ends. watch warns about each new setting that may
// lose records, and about the first of a series of failed checks.
func (s *Store) watch(ctx context.Context) {
	var known []string
	failing := false
	for {
		wait := checkEvery
		asking, cancel := context.WithTimeout(ctx, checkTimeout)
		risks, err := s.Check(asking)
		cancel()
		if err != nil {
			wait = checkAgain
			if !failing && ctx.Err() == nil {
				s.opts.Warn(fmt.Sprintf("cannot check whether Redis may lose idempotency records; "+
					"its user needs the commands INFO and CONFIG GET: %v", err))
			}
		} else {
			for _, risk := range risks {
				if !slices.Contains(known, risk) {
					s.opts.Warn(risk)
				}
			}
			known = risks
		}
		failing = err != nil
		if !backoff.Sleep(ctx, wait) {
			return
		}
	}
}
