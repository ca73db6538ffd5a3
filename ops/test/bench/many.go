package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"math"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"

	"google.golang.org/grpc"

	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// manyCommand measures how costs grow with the number of storage nodes.
const manyCommand = "many"

// figure is a measured value of a cluster.
type figure struct {
	name  string
	unit  string
	value float64
}

type manyOptions struct {
	options
	nodes []int
	count int           // of keys
	idle  time.Duration // how long the idle cluster is watched
}

// runMany measures clusters of different sizes, with equal data and load.
func runMany(ctx context.Context, args []string) error {
	o, err := parseMany(args)
	if err != nil {
		return err
	}
	if o.dir, err = os.MkdirTemp("", "pairdb-many-"); err != nil {
		return err
	}
	defer os.RemoveAll(o.dir)
	if o.binaries[0].path == "" {
		if o.binaries[0].path, err = compile(ctx, o.dir); err != nil {
			return err
		}
	}
	fmt.Printf("replicas in memory, %d tenants, %d keys, %d workers\n\n", o.load.Tenants, o.count, o.load.Workers)
	var all [][]figure
	for _, nodes := range o.nodes {
		figures, err := o.measure(ctx, nodes)
		if err != nil {
			return fmt.Errorf("%d storage nodes: %w", nodes, err)
		}
		all = append(all, figures)
	}
	return printFigures(os.Stdout, o.nodes, all)
}

func parseMany(args []string) (*manyOptions, error) {
	o := &manyOptions{nodes: []int{3, 200}}
	o.binaries = []build{{name: "this build"}}
	o.load = workload(64, 100)
	o.connections = 4
	fs := flag.NewFlagSet("bench many", flag.ContinueOnError)
	fs.StringVar(&o.binaries[0].path, "binary", "", "coordinator `PROGRAM` to measure; default: build this source")
	fs.Func("nodes", "comma-separated `NUMBERS` of storage nodes, at least 3 (default 3,200)", func(text string) error {
		o.nodes = nil
		for field := range strings.SplitSeq(text, ",") {
			n, err := strconv.Atoi(field)
			if err != nil || n < storageNodes {
				return fmt.Errorf("%q is not a number of at least %d", field, storageNodes)
			}
			o.nodes = append(o.nodes, n)
		}
		return nil
	})
	fs.IntVar(&o.load.Tenants, "tenants", 100, "number of tenants")
	fs.IntVar(&o.count, "keys", 200_000, "number of keys of all tenants together")
	fs.DurationVar(&o.length, "length", 10*time.Second, "length of one measurement")
	fs.DurationVar(&o.idle, "idle", 20*time.Second, "how long the cluster is watched while it is idle")
	if err := fs.Parse(args); err != nil {
		return nil, err
	}
	if fs.NArg() > 0 || o.load.Tenants < 1 || o.count < 1 || o.length <= 0 || o.idle <= 0 {
		return nil, errors.New("want no arguments, and positive numbers")
	}
	return o, nil
}

// manyCluster is a coordinator with storage nodes that share a process. One more node can
// join.
type manyCluster struct {
	*cluster
	addresses []string
	ops       string
}

func (o *manyOptions) measure(ctx context.Context, nodes int) (figures []figure, err error) {
	fmt.Fprintf(os.Stderr, "bench: starting %d storage nodes\n", nodes)
	c, err := o.start(ctx, nodes)
	defer c.close()
	if err != nil {
		return nil, err
	}
	add := func(name, unit string, value float64) { figures = append(figures, figure{name, unit, value}) }
	fmt.Fprintf(os.Stderr, "bench: creating %d tenants and writing %d keys\n", o.load.Tenants, o.count)
	if err := o.createTenants(ctx, c.cluster); err != nil {
		return nil, err
	}
	if _, err := c.fill(ctx, o.load, o.count); err != nil {
		return nil, err
	}
	fmt.Fprintln(os.Stderr, "bench: measuring")
	for _, perNode := range []bool{false, true} {
		l := o.load
		name := "equal load"
		if perNode {
			l.Workers = l.Workers * nodes / storageNodes
			name = "equal load per node"
		}
		for _, op := range operations[:2] {
			var s sample
			loaded, err := c.spend(func() (err error) {
				s, err = c.sample(ctx, l, op, o.count, o.length)
				return err
			})
			if err != nil {
				return nil, err
			}
			if s.failed > 0 {
				return nil, fmt.Errorf("%d operations failed", s.failed)
			}
			add(name+": coordinator, CPU time per "+op.name, "us", float64((s.cpu-s.storageCPU).Nanoseconds())/1000)
			add(name+": storage nodes, CPU time per "+op.name, "us", float64(s.storageCPU.Nanoseconds())/1000)
			add(name+": calls per message to a node", "", loaded.calls/loaded.messages)
		}
	}

	idle, err := c.spend(func() error {
		select {
		case <-ctx.Done():
		case <-time.After(o.idle):
		}
		return ctx.Err()
	})
	if err != nil {
		return nil, err
	}
	seconds := idle.took.Seconds()
	add("idle: coordinator, CPU time", "ms/s", idle.coordinator.Seconds()*1000/seconds)
	add("idle: storage nodes, CPU time", "ms/s", idle.storage.Seconds()*1000/seconds)
	add("idle: transactions in the metadata store", "/min", idle.transactions*60/seconds)
	add("idle: topology read from and written to it", "KiB/min", idle.topology/1024*60/seconds)

	var skipped int64
	repaired, err := c.spend(func() (err error) {
		skipped, err = c.repair(ctx)
		return err
	})
	if err != nil {
		return nil, err
	}
	add("compare all replicas: duration", "ms", repaired.took.Seconds()*1000)
	add("compare all replicas: CPU time", "ms", (repaired.coordinator+repaired.storage).Seconds()*1000)
	add("compare all replicas: skipped ranges", "", float64(skipped))
	var moved int64
	joined, err := c.spend(func() (err error) { // the last address is unused until now
		moved, err = c.join(ctx, nodes)
		return err
	})
	if err != nil {
		return nil, err
	}
	add("add a node: duration", "s", joined.took.Seconds())
	add("add a node: examined keys", "", float64(moved))
	add("add a node: CPU time per examined key",
		"us", (joined.coordinator+joined.storage).Seconds()*1e6/float64(max(moved, 1)))
	scans, err := o.measureScans(ctx, c)
	if err != nil {
		return nil, err
	}
	figures = append(figures, scans...)
	memory, err := c.coordinator.peakMemory()
	add("peak memory of the coordinator", "MiB", float64(memory>>20))
	return figures, err
}

func (o *manyOptions) start(ctx context.Context, nodes int) (*manyCluster, error) {
	c := &manyCluster{cluster: &cluster{name: "many"}}
	dir, err := os.MkdirTemp(o.dir, "cluster-")
	if err != nil {
		return c, err
	}
	self, err := os.Executable()
	if err != nil {
		return c, err
	}
	all, err := start(ctx, dir, "storage", func(line string) string {
		addresses, _ := strings.CutPrefix(strings.TrimSpace(line), "grpc ")
		return addresses
	}, self, nodesCommand, strconv.Itoa(nodes+1))
	if err != nil {
		return c, err
	}
	c.storage = []*process{all}
	c.addresses = strings.Split(all.address, ",")
	config := filepath.Join(dir, "coordinator.hcl")
	if err := writeConfig(config, dir, o.binaries[0]); err != nil {
		return c, err
	}
	c.coordinator, err = start(ctx, dir, "coordinator", servingAddress, o.binaries[0].path, "-config", config)
	if err != nil {
		return c, err
	}
	log, err := os.ReadFile(c.coordinator.output)
	if err != nil {
		return c, err
	}
	_, rest, _ := strings.Cut(string(log), `"ops":"`)
	c.ops, _, _ = strings.Cut(rest, `"`)
	if err := c.dial(o.connections); err != nil {
		return c, err
	}
	for i := range nodes {
		if _, err := c.addNode(ctx, i); err != nil {
			return c, err
		}
	}
	return c, nil
}

func (c *manyCluster) addNode(ctx context.Context, i int) (migration string, err error) {
	host, port, err := net.SplitHostPort(c.addresses[i])
	if err != nil {
		return "", err
	}
	number, err := strconv.Atoi(port)
	if err != nil {
		return "", err
	}
	a, err := c.clients[0].AddStorageNode(ctx, &pb.AddStorageNodeRequest{
		NodeId: nodeName(i), Host: host, Port: int32(number),
	})
	if err != nil {
		return "", fmt.Errorf("add a storage node: %w", err)
	}
	return a.GetMigrationId(), nil
}

// createTenants creates one at a time, because each asks all storage nodes at once.
func (o *manyOptions) createTenants(ctx context.Context, c *cluster) error {
	for i := range o.load.Tenants {
		_, err := c.clients[0].CreateTenant(ctx, &pb.CreateTenantRequest{
			TenantId: o.load.TenantOf(i), ReplicationFactor: storageNodes,
		})
		if err != nil {
			return fmt.Errorf("create tenant: %w", err)
		}
	}
	return nil
}

// repair compares all replicas, and returns how many ranges it had to skip.
func (c *manyCluster) repair(ctx context.Context) (skipped int64, err error) {
	result, err := drain(c.clients[0].RepairReplicas(ctx, &pb.RepairReplicasRequest{}))
	if err != nil {
		return 0, fmt.Errorf("compare replicas: %w", err)
	}
	return result.GetSkipped(), nil
}

// drain returns the last message of a stream, unless opening it has failed.
func drain[T any](stream grpc.ServerStreamingClient[T], err error) (last *T, _ error) {
	for next := last; err == nil; next, err = stream.Recv() {
		last = next
	}
	if errors.Is(err, io.EOF) {
		return last, nil
	}
	return nil, err
}

// join adds a node, waits until it has its data, and returns how many keys were examined.
func (c *manyCluster) join(ctx context.Context, node int) (keys int64, err error) {
	migration, err := c.addNode(ctx, node)
	if err != nil {
		return 0, err
	}
	for {
		m, err := c.clients[0].GetMigrationStatus(ctx, &pb.GetMigrationStatusRequest{MigrationId: migration})
		if err != nil {
			return 0, fmt.Errorf("migration status: %w", err)
		}
		if m.GetStatus() == "completed" {
			return m.GetProgress().GetKeysMigrated(), nil
		}
		select {
		case <-ctx.Done():
			return 0, ctx.Err()
		case <-time.After(50 * time.Millisecond):
		}
	}
}

// spent is what something has cost a cluster.
type spent struct {
	took, coordinator, storage time.Duration
	transactions, topology     float64
	calls, messages            float64 // to storage nodes
}

func (c *manyCluster) spend(do func() error) (spent, error) {
	before, err := c.read()
	if err != nil {
		return spent{}, err
	}
	began := time.Now()
	if err := do(); err != nil {
		return spent{}, err
	}
	took := time.Since(began)
	after, err := c.read()
	return spent{
		took, after.coordinator - before.coordinator, after.storage - before.storage,
		after.transactions - before.transactions, after.topology - before.topology,
		after.calls - before.calls, after.messages - before.messages,
	}, err
}

// read returns everything that was spent so far.
func (c *manyCluster) read() (s spent, err error) {
	all, storage, err := c.cpuTime()
	if err != nil {
		return s, err
	}
	s.coordinator = all - storage
	s.storage = storage
	response, err := http.Get("http://" + c.ops + "/metrics")
	if err != nil {
		return s, fmt.Errorf("read metrics: %w", err)
	}
	defer response.Body.Close()
	page, err := io.ReadAll(response.Body)
	if err != nil {
		return s, fmt.Errorf("read metrics: %w", err)
	}
	s.transactions = metric(string(page), "coordinator_metadata_transactions_total")
	s.topology = metric(string(page), "coordinator_metadata_topology_bytes_total")
	s.calls = metric(string(page), `coordinator_message_operations_total`)
	s.messages = metric(string(page), `coordinator_operation_messages_total`)
	return s, nil
}

// metric returns a value of a metrics page, or NaN.
func metric(page, name string) float64 {
	for line := range strings.Lines(page) {
		if text, ok := strings.CutPrefix(line, name+" "); ok {
			if value, err := strconv.ParseFloat(strings.TrimSpace(text), 64); err == nil {
				return value
			}
		}
	}
	return math.NaN()
}

func printFigures(out io.Writer, nodes []int, all [][]figure) error {
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprint(w, "STORAGE NODES")
	for _, n := range nodes {
		fmt.Fprintf(w, "\t%d", n)
	}
	fmt.Fprintln(w, "\tLAST/FIRST")
	for i, f := range all[0] {
		fmt.Fprint(w, f.name)
		for _, figures := range all {
			fmt.Fprintf(w, "\t%.1f %s", figures[i].value, f.unit)
		}
		ratio := "-"
		if f.value != 0 {
			ratio = fmt.Sprintf("%.2f", all[len(all)-1][i].value/f.value)
		}
		fmt.Fprintf(w, "\t%s\n", ratio)
	}
	return w.Flush()
}
