package operations_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/ops/internal/backup/backuptest"
	"github.com/pairdb/coordinator/ops/internal/backup/undo"
	"github.com/pairdb/coordinator/ops/internal/certs"
	"github.com/pairdb/coordinator/ops/internal/progress"
	"github.com/pairdb/coordinator/ops/internal/remote"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/frontend"
	"github.com/pairdb/coordinator/rpc/auth"
	"github.com/pairdb/coordinator/rpc/client"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/entry/writelog"
)

const badSubject = "deploy"

// modelKey is what an undo of badSubject must know of a key. The empty value stands for an absent key.
type modelKey struct {
	value       string
	target      string // target is the last value before the damage.
	held        bool   // held is set if a backup holds the target.
	damaged     bool
	overwritten bool // overwritten is set if a good write has followed the damage.
	inDoubt     bool // inDoubt is set if a write of the key has a line without a version, which may cause a conflict.
	endsBad     bool // endsBad is set if the last write is a bad one.
	// partners has the other keys of the bad transactions that wrote the key.
	partners []string
}

func (k *modelKey) write(subject, value string) {
	k.value = value
	k.endsBad = subject == badSubject
	switch {
	case subject == badSubject:
		k.damaged = true
	case k.damaged:
		k.overwritten = true
	default:
		k.target = value
		k.held = false
	}
}

// conflicts says what an undo makes of the key. A repeated one has nothing to write.
func (k *modelKey) conflicts(repeated bool) bool {
	finishedJob := k.target == "" && !k.endsBad && len(k.partners) == 0
	harmless := k.value == k.target && (repeated || finishedJob)
	return k.damaged && (!k.held || (k.overwritten && !harmless))
}

// deploySite is a cluster whose coordinators check tokens, and log the writes of two tenants.
type deploySite struct {
	chainSite
	dir     string
	logs    []string
	clients map[[2]string][]*client.Client // clients has a client of each coordinator, by subject and tenant.
	model   map[[2]string]*modelKey        // model is by tenant and key.
	closers []func() error
	// muted is the coordinator whose log takes no more lines, as after the death of its process.
	muted atomic.Pointer[engine.Coordinator]
}

var (
	deploySubjects = []string{badSubject, "checkout", "billing"}
	// The transactions of the first tenant commit in one round. The second has two replicas, and so needs locks.
	deployTenants = []string{"acme", "globex"}
)

func (s *deploySite) tokenFile(token certs.Token) string {
	token.TTL = time.Hour
	text, _, err := certs.Sign(s.dir, token)
	s.Must(err)
	path := filepath.Join(s.dir, token.Subject+".token")
	s.Must(os.WriteFile(path, []byte(text), 0o600))
	return path
}

// serve opens a coordinator to the operator and to all writers.
func (s *deploySite) serve(e *engine.Coordinator) {
	operator := s.tokenFile(certs.Token{Subject: "operator", Roles: []string{"admin"}})
	verifier, err := auth.New(auth.Options{Keys: []auth.Key{
		{ID: certs.DevTokenKeyID, Algorithm: certs.TokenAlgorithm, File: filepath.Join(s.dir, "token.pem")},
	}})
	s.Must(err)
	file, err := os.CreateTemp(s.dir, "audit-")
	s.Must(err)
	s.logs = append(s.logs, file.Name())
	log := writelog.New(func(lines []byte) error {
		if s.muted.Load() == e {
			return nil
		}
		_, err := file.Write(lines)
		return err
	}, time.Now)

	server := frontend.New(e, entry.Options{Auth: verifier, Writes: log}).Serve()
	s.closers = append(s.closers, func() error {
		return errors.Join(server.Stop(context.Background()), log.Close(context.Background()), file.Close())
	})

	endpoint := func(tokenFile string) *remote.Endpoint {
		return &remote.Endpoint{
			Addr: "passthrough:///c", Timeout: time.Minute, TokenFile: tokenFile, Warnings: io.Discard,
			DialOptions: server.DialOptions(),
		}
	}
	s.conn, err = endpoint(operator).Dial()
	s.Must(err)
	s.closers = append(s.closers, s.conn.Close)
	for _, subject := range deploySubjects {
		token := s.tokenFile(certs.Token{Subject: subject, Tenants: deployTenants})
		for _, tenant := range deployTenants {
			c, err := endpoint(token).Client(client.Options{Tenant: tenant})
			s.Must(err)
			s.closers = append(s.closers, c.Close)
			s.clients[[2]string{subject, tenant}] = append(s.clients[[2]string{subject, tenant}], c)
		}
	}
}

// writeAtRandom puts or deletes one key, or changes several in a transaction.
func (s *deploySite) writeAtRandom(subject string) {
	const keys = 40
	tenant := deployTenants[s.Rand.IntN(len(deployTenants))]
	clients := s.clients[[2]string{subject, tenant}]
	c := clients[s.Rand.IntN(len(clients))]

	var steps []client.Step
	var written []*modelKey
	for _, i := range s.Rand.Perm(keys)[:1+s.Rand.IntN(3)] {
		name := [2]string{tenant, fmt.Sprint("key-", i)}
		if s.model[name] == nil {
			s.model[name] = &modelKey{held: true}
		}
		// With few values, a key often gets an earlier content again.
		step := client.Step{Kind: client.StepWrite, Key: name[1], Value: fmt.Append(nil, s.Rand.IntN(8))}
		if s.model[name].value != "" && s.Rand.IntN(3) == 0 {
			step = client.Step{Kind: client.StepDelete, Key: name[1]}
		}
		s.model[name].write(subject, string(step.Value))
		steps = append(steps, step)
		written = append(written, s.model[name])
	}

	if subject == badSubject {
		for i, k := range written {
			for _, other := range slices.Concat(steps[:i], steps[i+1:]) {
				k.partners = append(k.partners, other.Key)
			}
		}
	}

	switch step := steps[0]; {
	case len(steps) > 1 && tenant == deployTenants[0] && s.Rand.IntN(8) == 0:
		s.commitInDoubt(c, steps, s.cutOff)
		s.Reconnect()
		s.CheckPromisesEnd()
		time.Sleep(5 * time.Second) // The coordinator notices that the nodes are back.
		for _, k := range written {
			k.inDoubt = true
		}
	case len(steps) > 1:
		_, err := c.Commit(s.Context(), client.TransactRequest{Then: steps})
		s.Must(err)
	case step.Kind == client.StepDelete:
		s.Must(c.Delete(s.Context(), step.Key))
	default:
		s.Must(c.Put(s.Context(), step.Key, step.Value))
	}
	// Without a pause, the next write can meet a transaction's lock, whose line then lacks the version.
	if s.Rand.IntN(4) > 0 {
		time.Sleep(50 * time.Millisecond)
	}
}

// commitInDoubt sends a transaction that a majority accepts, but whose coordinator never learns of that because of a
// fault. So only a recovery can complete it.
func (s *deploySite) commitInDoubt(c *client.Client, steps []client.Step, fault func(*cluster.Coordinator)) {
	failure := make(chan error, 1)
	go func() {
		time.Sleep(time.Second) // Earlier writes reach their last replica meanwhile.
		_, err := c.Commit(s.Context(), client.TransactRequest{Then: steps})
		failure <- err
	}()

	round := s.StopRound(false, 2*time.Second)
	if round == nil {
		s.Fatalf("the transaction has had no round: %v", <-failure)
	}
	round.Deliver(2)
	fault(round.Coordinator)
	round.Drop()
	if err := <-failure; err == nil {
		s.Errorf("the interrupted transaction has succeeded")
	}
}

func (s *deploySite) cutOff(co *cluster.Coordinator) {
	for _, n := range s.Nodes() {
		co.Route(n).Set(cluster.Rejected)
	}
}

// backUpAll makes the next backup, and returns its moment.
func (s *deploySite) backUpAll() time.Time {
	moment := s.backUp(len(s.made)%4 != 0).Time
	for _, k := range s.model {
		k.held = k.held || !k.damaged
	}
	return moment
}

// undoAndCompare undoes the bad subject in all tenants, compares each key with the model, and counts the actions.
func (s *deploySite) undoAndCompare(from, to time.Time, repeated bool) map[undo.Action]int {
	decisions := map[[2]string]undo.Decision{}
	actions := map[undo.Action]int{}
	report, err := undo.Run(s.Context(), s.conn, []string{s.store.Path("")}, undo.Options{
		From: from, To: to, Subject: badSubject, Logs: s.logs, SkipConflicts: true,
		Each: func(d *undo.Decision) error {
			decisions[[2]string{d.Tenant, d.Key}] = *d
			actions[d.Action]++
			return nil
		},
	}, progress.Silent{})
	s.Must(err)
	s.expect("unexplained versions", report.Unexplained, "0")
	s.expect("tenants without a log", report.Unlogged, "["+cluster.Tenant+"]")

	for name, k := range s.model {
		found, err := s.Engine().Locks.Read(s.Context(), coord.Free{},
			coord.ReadRequest{Tenant: name[0], Key: name[1]})
		if !errors.Is(err, coord.ErrKeyNotFound) {
			s.Must(err)
		}
		reason := decisions[name].Reason
		want := k.target
		if reason != "" {
			want = k.value
		}
		if string(found.Value) != want {
			s.Errorf("%v is %q, want %q; the model has %+v, and the conflict is %q", name, found.Value, want, k, reason)
		}
		versionless := k.inDoubt || strings.Contains(reason, "without a version")
		if k.conflicts(repeated) != (reason != "") && !versionless {
			s.Errorf("%v has the conflict %q, but the model has %+v", name, reason, k)
		}
	}
	s.compareCaveats(decisions)
	return actions
}

// compareCaveats checks that each key names exactly the conflicts among its partners.
func (s *deploySite) compareCaveats(decisions map[[2]string]undo.Decision) {
	for name, d := range decisions {
		var got, want []string
		for _, conflict := range d.TransactionConflicts {
			got = append(got, conflict.Key)
		}
		for _, partner := range s.model[name].partners {
			if d.Action != undo.ActionConflict && decisions[[2]string{name[0], partner}].Action == undo.ActionConflict {
				want = append(want, partner)
			}
		}
		slices.Sort(want)
		if !slices.Equal(got, slices.Compact(want)) || d.TransactionUnknown {
			s.Errorf("%v has the caveats %+v, want the conflicts %v", name, d.Caveats, want)
		}
	}
}

// tryOnDeploySite runs a scenario on a new deploySite.
func tryOnDeploySite(t *testing.T, seed uint64, scenario func(*deploySite)) error {
	s := &deploySite{dir: t.TempDir(), clients: map[[2]string][]*client.Client{}, model: map[[2]string]*modelKey{}}
	s.store = backuptest.EmptyStore(t)
	return cluster.Try(t, cluster.Config{Seed: seed, Latency: time.Millisecond}, func(c *cluster.Cluster) {
		s.Cluster = c
		defer func() {
			for _, closer := range slices.Backward(s.closers) {
				s.Must(closer())
			}
		}()
		s.create(3, deployTenants[0])
		s.create(2, deployTenants[1])
		for _, id := range deployTenants {
			_, err := s.Engine().Tenants.SetTenant(s.Context(), id, coord.SettingsChange{Audit: new(true)})
			s.Must(err)
		}
		for _, co := range c.Coordinators {
			s.serve(co.Engine())
		}
		time.Sleep(5 * time.Second) // All coordinators learn of the setting.
		scenario(s)
	})
}

// tryBadDeploy lets good writers and a bad one write at random between minute backups, and undoes the bad one.
func tryBadDeploy(t *testing.T, seed uint64) error {
	return tryOnDeploySite(t, seed, func(s *deploySite) {
		for range 30 {
			s.writeAtRandom("checkout")
		}
		from := s.backUpAll()
		var to time.Time
		for range 6 {
			for range 12 {
				s.writeAtRandom(deploySubjects[s.Rand.IntN(len(deploySubjects))])
			}
			to = s.backUpAll()
		}

		if commits := s.Commits(); commits.Paths[coord.PathOneRound] == 0 || commits.WithLocks() == 0 {
			s.Errorf("the run lacks a kind of commit: %v", commits)
		}
		first := s.undoAndCompare(from, to, false)
		if first[undo.ActionRestore] == 0 || first[undo.ActionDelete] == 0 || first[undo.ActionConflict] == 0 {
			s.Errorf("the run lacks an action: %v", first)
		}
		if again := s.undoAndCompare(from, to, true); again[undo.ActionRestore]+again[undo.ActionDelete] > 0 {
			s.Errorf("the repeated undo has written: %v", again)
		}
	})
}

func TestBackup_UndoBySubjectKeepsEveryGoodWrite(t *testing.T) {
	for seed := range uint64(3) {
		if err := tryBadDeploy(t, seed+1); err != nil {
			t.Fatal(err)
		}
	}
}

// A recovery writes no line. So the transaction of a coordinator that has died has none, and that of a coordinator that
// was cut off has lines without a version. The undo must not pass over either in silence.
func TestBackup_UndoNoticesARecoveredTransaction(t *testing.T) {
	for name, dies := range map[string]bool{"cut off": false, "dead": true} {
		t.Run(name, func(t *testing.T) {
			if err := tryOnDeploySite(t, 1, func(s *deploySite) { s.undoRecoveredTransaction(dies) }); err != nil {
				t.Fatal(err)
			}
		})
	}
}

func (s *deploySite) undoRecoveredTransaction(coordinatorDies bool) {
	tenant := deployTenants[0]
	bad := s.clients[[2]string{badSubject, tenant}]
	from := s.backUpAll()
	s.Must(bad[0].Put(s.Context(), "logged", []byte("bad")))
	steps := []client.Step{
		{Kind: client.StepWrite, Key: "x", Value: []byte("bad")},
		{Kind: client.StepWrite, Key: "y", Value: []byte("bad")},
	}
	s.commitInDoubt(bad[0], steps, func(co *cluster.Coordinator) {
		s.cutOff(co)
		if coordinatorDies {
			s.muted.Store(co.Engine())
			co.Crash()
		}
	})
	s.Reconnect()
	s.CheckPromisesEnd()
	s.expect("there were recoveries", s.Commits().Recoveries > 0, "true")

	actions := map[string]undo.Action{}
	options := undo.Options{
		From: from, To: s.backUpAll(), Subject: badSubject, Logs: s.logs, SkipConflicts: true,
		Each: func(d *undo.Decision) error {
			actions[d.Key] = d.Action
			return nil
		},
	}
	_, err := undo.Run(s.Context(), s.conn, []string{s.store.Path("")}, options, progress.Silent{})
	if !coordinatorDies {
		s.Must(err)
		s.expect("actions", actions, "map[logged:delete x:conflict y:conflict]")
		return
	}

	if err == nil || !strings.Contains(err.Error(), "the log breaks off") {
		s.Errorf("the undo has ended with %v, want a gap", err)
	}
	options.AcceptHoles = true
	report, err := undo.Run(s.Context(), s.conn, []string{s.store.Path("")}, options, progress.Silent{})
	s.Must(err)
	s.expect("actions", actions, "map[logged:delete]")
	s.expect("unexplained versions", report.Unexplained, "2")
}
