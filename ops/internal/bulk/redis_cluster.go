package bulk

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"

	driver "github.com/redis/go-redis/v9"
)

// clusterSlots is the number of hash slots of a Redis Cluster.
const clusterSlots = 16384

// slotRange is an inclusive range of hash slots, and the primary that serves the range.
type slotRange struct {
	first, last int64
	host        string // An empty host means the host of the node that reported the range.
	port        int64
	id          string
}

// readCluster reads all primaries of the cluster that a server belongs to.
//
// A key that moves from a primary that is read later to one that was read earlier would be
// missed. So no slot may be migrating before or after the read, and no slot may change primaries.
func readCluster(ctx context.Context, seed *redisServer, options driver.Options) error {
	ranges, err := seed.slots(ctx)
	if err != nil {
		return err
	}
	primaries := map[string]*redisServer{}
	served := int64(0)
	for _, r := range ranges {
		served += r.last - r.first + 1
		if o := r.options(options); primaries[o.Addr] == nil {
			primaries[o.Addr] = newRedisServer(o, seed.to)
			primaries[o.Addr].only = seed.only
			defer primaries[o.Addr].client.Close()
		}
	}
	if served != clusterSlots {
		return fmt.Errorf(
			"only %d of the cluster's %d slots have a primary; repair the cluster, or import each node with -partial",
			served, clusterSlots)
	}
	unmoved := func(r *redisServer) error { return r.unmoved(ctx, ranges) }
	read := func(r *redisServer) error { return r.readAll(ctx) }
	for _, step := range []func(*redisServer) error{unmoved, read, unmoved} {
		for _, address := range slices.Sorted(maps.Keys(primaries)) {
			if err := step(primaries[address]); err != nil {
				return fmt.Errorf("primary %s of the cluster: %w", address, err)
			}
		}
	}
	return nil
}

// options returns the connection options for the range's primary, derived from the options of the seed node.
func (r slotRange) options(seed driver.Options) driver.Options {
	host, _, _ := net.SplitHostPort(seed.Addr) // The address is valid, because the import has already connected to it.
	seed.Addr = net.JoinHostPort(cmp.Or(r.host, host), strconv.FormatInt(r.port, 10))
	// If a Redis node announces only an IP address, TLS expects the host name that the user gave for the cluster,
	// because such nodes usually share one certificate.
	if seed.TLSConfig != nil {
		seed.TLSConfig = seed.TLSConfig.Clone()
		if r.host != "" && (net.ParseIP(r.host) == nil || net.ParseIP(host) != nil) {
			host = r.host
		}
		seed.TLSConfig.ServerName = host
	}
	return seed
}

// unmoved fails if the primary is migrating a hash slot, or no longer reports the given slot ranges.
func (r *redisServer) unmoved(ctx context.Context, ranges []slotRange) error {
	nodes, err := r.client.ClusterNodes(ctx).Result()
	if err != nil {
		return clusterError(err)
	}
	now, err := r.slots(ctx)
	if err != nil {
		return err
	}
	same := func(a, b slotRange) bool { return a.first == b.first && a.last == b.last && a.id == b.id }
	if strings.Contains(nodes, "->-") || strings.Contains(nodes, "-<-") || !slices.EqualFunc(now, ranges, same) {
		return errors.New("slots are moving between nodes, so keys may be missing; " +
			"run the import again when resharding and failovers have ended")
	}
	return nil
}

// slots returns the ranges of hash slots that have a primary, in order. The reply of CLUSTER SLOTS is parsed by
// hand, because the Redis driver's parser fails if a node announces no host.
func (r *redisServer) slots(ctx context.Context) ([]slotRange, error) {
	rows, err := r.client.Do(ctx, "cluster", "slots").Slice()
	if err != nil {
		return nil, clusterError(err)
	}
	ranges := make([]slotRange, len(rows))
	for i, row := range rows {
		primary := element[[]any](row, 2)
		ranges[i] = slotRange{
			first: element[int64](row, 0), last: element[int64](row, 1),
			host: element[string](primary, 0), port: element[int64](primary, 1), id: element[string](primary, 2),
		}
	}
	slices.SortFunc(ranges, func(a, b slotRange) int { return cmp.Compare(a.first, b.first) })
	return ranges, nil
}

// element returns an element of an array in a response, or zero if there is none of this type.
func element[T any](array any, i int) (value T) {
	if all, _ := array.([]any); i < len(all) {
		value, _ = all[i].(T)
	}
	return value
}

func clusterError(err error) error {
	if rejected(err) {
		return fmt.Errorf("list the cluster's nodes: %w; grant the user +cluster|slots and +cluster|nodes, "+
			"or import each primary with -partial", err)
	}
	return fmt.Errorf("list the cluster's nodes: %w", err)
}
