//go:build ci || soak

package commands

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/pairdb/coordinator/ops/internal/backup/archive"
	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/rpc/client"
)

// order is a record with an index by status and one by customer.
type order struct {
	id               int
	status, customer string
}

func (o order) keys() map[string]string {
	key := orderKey(o.id)
	return map[string]string{
		key:                                     o.status + " " + o.customer,
		"by-status/" + o.status + "/" + key:     "",
		"by-customer/" + o.customer + "/" + key: "",
	}
}

// changeOrders gives orders a status and a customer, and updates their indexes, in one transaction.
func changeOrders(ctx context.Context, c *client.Client, orders []order, status, customer string) error {
	var steps []client.Step
	for i, old := range orders {
		orders[i] = order{old.id, status, customer}
		for key := range old.keys() {
			steps = append(steps, client.Step{Kind: client.StepDelete, Key: key})
		}
		for key, value := range orders[i].keys() {
			steps = append(steps, client.Step{Kind: client.StepWrite, Key: key, Value: []byte(value)})
		}
	}
	_, err := c.Commit(ctx, client.TransactRequest{Then: steps})
	return err
}

// keysOf returns all that a tenant with these orders holds, if its indexes are right.
func keysOf(orders ...[]order) map[string]string {
	keys := map[string]string{}
	for _, o := range slices.Concat(orders...) {
		maps.Copy(keys, o.keys())
	}
	return keys
}

func newOrders(first, count int) (orders []order) {
	for id := first; id < first+count; id++ {
		orders = append(orders, order{id, "open", fmt.Sprint("customer-", id%7)})
	}
	return orders
}

// nextBackup runs the continuous backup until it has made a backup, which it does at its start.
// The results are a time before that backup, and one after it.
func (s undoSite) nextBackup() (before, after string) {
	before = archive.FormatMoment(time.Now())
	job := exec.CommandContext(s.T.Context(), harness.Program(),
		"backup", "-out", s.store, "-every", "1m", "-keep", "30d", "-addr", s.GRPC)
	job.Env = append(os.Environ(), s.Env()...)
	job.Stderr = s.T.Output()
	output := must.Value(job.StdoutPipe())(s.T)
	must.Succeed(s.T, job.Start())
	must.Value(bufio.NewReader(output).ReadString('\n'))(s.T)
	must.Succeed(s.T, job.Process.Signal(syscall.SIGTERM))
	must.Succeed(s.T, job.Wait())
	return before, archive.FormatMoment(time.Now())
}

func TestUndoOfABadDeployByItsSubject(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	c := harness.NewCluster(t, harness.Shape{Embedded: true, Idempotency: "cluster"})
	var logs []string
	for i, m := range c.Coordinators {
		logs = append(logs, c.Path("audit-"+m.ID+".jsonl"))
		m.Config += fmt.Sprintf("audit { file = %q }", logs[i])
	}
	c.Start()
	s := undoSite{c.Endpoint, t.TempDir() + "/"}
	s.Run("tenant", "create", "shop")
	s.Run("tenant", "set", "shop", "-audit=true")
	clients := func(subject string) (all []*client.Client) {
		for _, m := range c.Coordinators {
			e := m.Endpoint
			e.Token = tokenFor(c, subject, "shop")
			all = append(all, e.Client(client.Options{Tenant: "shop"}))
		}
		return all
	}
	checkout := clients("checkout")
	deploy := clients("deploy-42")

	victims := newOrders(0, 200)
	others := newOrders(200, 30)
	initial := map[string][]byte{}
	for key, value := range keysOf(victims, others) {
		initial[key] = []byte(value)
	}
	must.Succeed(t, checkout[0].PutMany(ctx, initial))
	_, from := s.nextBackup()

	// The other orders change between the backups, and all the time until the undo has ended.
	must.Succeed(t, changeOrders(ctx, checkout[0], others, "paid", "ann"))
	writing, stopWriting := context.WithCancel(ctx)
	defer stopWriting()
	var writers errgroup.Group
	for i, c := range checkout {
		writers.Go(func() (err error) {
			for n := 0; err == nil && writing.Err() == nil; n++ {
				err = changeOrders(ctx, c, others[10*i+n%10:][:1], fmt.Sprint("step-", n), "bob")
				harness.Pause(writing, 50*time.Millisecond)
			}
			return err
		})
	}

	// The change of an order touches five keys.
	damaged := slices.Clone(victims)
	for i := 0; i < len(damaged); i += 10 {
		must.Succeed(t, changeOrders(ctx, deploy[i%len(deploy)], damaged[i:i+10], "cancelled", "null"))
	}
	must.Eventually(t, "the logs name the token for 1,000 keys", func() bool {
		named := 0
		for _, log := range logs {
			for _, l := range writeLines(string(must.Value(os.ReadFile(log))(t))) {
				if l.Subject == "deploy-42" && l.Outcome == "ok" {
					named++
				}
			}
		}
		return named == 1000
	})
	to, beforeUndo := s.nextBackup()

	// The remedy is two commands: the plan and the undo.
	undo := []string{"undo", s.store, "-from", from, "-to", to, "-subject", "deploy-42"}
	s.Expect(1, "but the logs are those of 1", append(undo, "-log", logs[0])...)
	for _, log := range logs {
		undo = append(undo, "-log", log)
	}
	s.Expect(0, "600 to restore\n      400 to delete\n        0 in conflict", append(undo, "-plan")...)
	s.killHalfway(undo)
	undone := s.Run(append(undo, "-json")...)
	if n := strings.Count(undone, `"action":"none"`); n != 1000 {
		t.Errorf("the killed undo has written %d keys, want all", n)
	}
	stopWriting()
	must.Succeed(t, writers.Wait())
	if !maps.Equal(s.values(), keysOf(victims, others)) {
		t.Fatal("wrong orders or indexes after the undo")
	}

	afterUndo, _ := s.nextBackup()
	s.Run(s.undo(beforeUndo, afterUndo, "-keys", s.file(undone))...)
	if !maps.Equal(s.values(), keysOf(damaged, others)) {
		t.Error("wrong orders or indexes after the undo of the undo")
	}
}

func TestUndoBySubjectTreatsEachTenantByItself(t *testing.T) {
	t.Parallel()
	c := harness.NewCluster(t, harness.Shape{Coordinators: 1, Nodes: 1, Embedded: true})
	log := c.Path("audit.jsonl")
	c.Coordinators[0].Config += fmt.Sprintf("audit { file = %q }", log)
	c.Start()
	s := undoSite{c.Endpoint, t.TempDir() + "/"}
	put := func(subject, value string, tenants ...string) {
		for _, tenant := range tenants {
			e := c.Endpoint
			e.Token = tokenFor(c, subject, tenant)
			e.Run("put", "-tenant", tenant, "order", value)
		}
	}
	logged := []string{"acme", "damaged", "gone", "shop"}
	s.Run("tenant", "create", "quiet", "-rf", "1")
	for _, tenant := range logged {
		s.Run("tenant", "create", tenant, "-rf", "1")
		s.Run("tenant", "set", tenant, "-audit=true")
	}

	from := s.backUp()
	put("checkout", "paid", logged...)
	put("checkout", "fragile", "damaged")
	s.backUp()
	s.Run("tenant", "create", "new", "-rf", "1", "-audit")
	put("deploy-42", "null", append(logged, "new", "quiet")...)
	put("checkout", "sent", "acme")
	to := s.backUp()
	s.Run("tenant", "delete", "-yes", "gone")
	s.Run("tenant", "set", "quiet", "-audit=true")
	for _, path := range must.Value(filepath.Glob(s.store + "*.backup"))(t) {
		intact := must.Value(os.ReadFile(path))(t)
		must.Succeed(t, os.WriteFile(path, bytes.ReplaceAll(intact, []byte("fragile"), []byte("cracked")), 0o600))
	}

	said, _, code := s.Command("undo", s.store, "-from", from, "-to", to, "-subject", "deploy-42", "-log", log)
	said = strings.Join(strings.Fields(said), " ")
	for _, want := range []string{
		`order: written by "checkout"`, "failed:", `in the part of tenant "damaged"`, "1 restored", "1 deleted",
		"there: default, quiet", "idempotency key", "nothing more to write",
	} {
		if code != 1 || !strings.Contains(said, want) {
			t.Errorf("exit %d, want 1 and %q: %s", code, want, said)
		}
	}
	s.Expect(0, "sent", "get", "-tenant", "acme", "order")
	s.Expect(0, "null", "get", "-tenant", "damaged", "order")
	s.Expect(3, "", "get", "-tenant", "new", "order")
	s.Expect(0, "paid", "get", "-tenant", "shop", "order")
}
