package sim

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/protocol"
)

// TestScenarios runs the scripts in testdata/quorum, which are the specification
// of quorum operations. Time in them is virtual. The commands are:
//
//	replicas n1=5ms n2=20ms n3=down   the key's replicas in order of preference, with the time
//	                                  that each needs to respond; "down" is known to be down,
//	                                  "lost" loses all messages, "full" rejects writes
//	put c1 KEY VALUE [level=L] [id=K] [timeout=T] [leave=T] [hedge=T] [hedges=N]
//	                                  through coordinator c1; id is the idempotency key; the
//	                                  client leaves after leave; after hedge one more replica is
//	                                  asked, at most hedges times
//	delete c1 KEY ..., get c1 KEY ...
//	concurrently                      starts the commands in its lines at the same time;
//	                                  "+5ms put ..." starts later
//	                                  "+5ms crash c1" interrupts what c1 is doing
//	                                  "+5ms node n1=down" changes how n1 behaves
//	crash c1                          loses c1's memory; it restarts with its next incarnation
//	clock c1 +24h                     sets the wall clock of a coordinator or replica
//	stored KEY                        what each replica holds once nothing is in flight
//	forget n2 KEY                     removes a key from a replica, as if it never had it
//	ring n1 n2 n3                     the key's replicas from the next epoch on (all, without this
//	                                  command); "ring n1 n2 n3 to n2 n3 n4" during a change;
//	                                  "lost=n1" means that n1 is lost and its data is rebuilt
//	learn c1                          tells c1 the newest ring; otherwise a replica that rejects
//	                                  a call does, and c1 needs 10ms to load the ring
//	copy c1 KEY                       c1 copies the key to its new replicas
func TestScenarios(t *testing.T) {
	datadriven.Walk(t, "../../../testdata/quorum", func(t *testing.T, path string) {
		s := newScenario()
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
			return s.command(t, d)
		})
	})
}

const tenantOfScenarios = "shop"

type scenario struct {
	*world
	records      *simIdempotency
	nodes        []*simNode
	behaviour    map[string]string
	rings        []scenarioRing // by epoch
	coordinators map[string]*scenarioCoordinator
	attempts     byte
	out          strings.Builder
}

// scenarioRing contains the replicas of every key at an epoch.
type scenarioRing struct {
	old, new []string
	lost     string
}

type scenarioCoordinator struct {
	id          string
	epoch       uint64 // of the ring that it knows
	incarnation uint64
	offset      time.Duration
	hlc         *protocol.HLC
	crashed     *bool // of this incarnation
	running     []runningOp
}

type runningOp struct {
	label string
	done  *bool
}

func newScenario() *scenario {
	w := newWorld()
	return &scenario{
		world:        w,
		records:      &simIdempotency{w, map[coord.IdempotentRequest]simRecord{}, coord.DefaultIdempotencyTTL, false},
		behaviour:    map[string]string{},
		rings:        make([]scenarioRing, 1),
		coordinators: map[string]*scenarioCoordinator{},
	}
}

func (s *scenario) command(t *testing.T, d *datadriven.TestData) string {
	s.out.Reset()
	words := append([]string{d.Cmd}, argumentWords(d)...)
	switch d.Cmd {
	case "replicas":
		s.replicas(t, d)
	case "concurrently":
		s.concurrently(t, d.Input)
	case "ring":
		s.ring(words[1:])
	case "learn":
		s.coordinator(words[1]).epoch = s.epoch()
	case "put", "get", "delete", "copy":
		done := s.operation(t, words)
		if err := s.runUntil(func() bool { return *done }); err != nil {
			t.Fatalf("%s: %v", d.Pos, err)
		}
	case "crash":
		s.crash(words[1])
	case "clock":
		offset := parseDuration(t, words[2])
		if n := s.node(words[1]); n != nil {
			n.offset = offset
		} else {
			s.coordinator(words[1]).offset = offset
		}
	case "stored":
		s.settle()
		for _, n := range s.nodes {
			fmt.Fprintln(&s.out, describeHeld(n, tenantOfScenarios, words[1]))
		}
	case "forget":
		s.settle()
		delete(s.node(words[1]).data, storageKey(tenantOfScenarios, words[2]))
	default:
		t.Fatalf("%s: unknown command %q", d.Pos, d.Cmd)
	}
	if s.out.Len() == 0 {
		return "ok"
	}
	return s.out.String()
}

// argumentWords converts datadriven's parsed arguments back to words.
func argumentWords(d *datadriven.TestData) []string {
	var words []string
	for _, a := range d.CmdArgs {
		if len(a.Vals) == 0 {
			words = append(words, a.Key)
		} else {
			words = append(words, a.Key+"="+strings.Join(a.Vals, " "))
		}
	}
	return words
}

func (s *scenario) node(id string) *simNode {
	for _, n := range s.nodes {
		if n.id == id {
			return n
		}
	}
	return nil
}

// replicas changes how nodes behave. Nodes keep their data.
func (s *scenario) replicas(t *testing.T, d *datadriven.TestData) {
	before := s.nodes
	s.nodes = nil
	for _, a := range d.CmdArgs {
		i := slices.IndexFunc(before, func(n *simNode) bool { return n.id == a.Key })
		if i >= 0 {
			s.nodes = append(s.nodes, before[i])
		} else {
			s.nodes = append(s.nodes, &simNode{id: a.Key, data: map[string]coord.Version{}})
		}
		s.behaviour[a.Key] = a.Vals[0]
	}
}

func (s *scenario) epoch() uint64 { return uint64(len(s.rings) - 1) }

// ring takes the next step of the topology. New coordinators know it at once.
func (s *scenario) ring(words []string) {
	var r scenarioRing
	set := &r.old
	for _, word := range words {
		if lost, ok := strings.CutPrefix(word, "lost="); ok {
			r.lost = lost
		} else if word == "to" {
			set = &r.new
		} else {
			*set = append(*set, word)
		}
	}
	s.rings = append(s.rings, r)
	fmt.Fprintf(&s.out, "epoch %d\n", s.epoch())
}

// place sets a plan's replicas from the ring of an epoch, in order of
// preference.
func (s *scenario) place(sub *protocol.ReplicaPlan, epoch uint64, hedgeAfter time.Duration) {
	r := s.rings[epoch]
	var targets []protocol.Target
	var sets [2]protocol.ReplicaSet
	var old, next protocol.Set
	for _, n := range s.nodes {
		isOld := (len(r.old) == 0 || slices.Contains(r.old, n.id)) && n.id != r.lost
		isNew := slices.Contains(r.new, n.id)
		if !isOld && !isNew {
			continue
		}
		if isOld {
			old = old.With(len(targets))
		}
		if isNew {
			next = next.With(len(targets))
		}
		target := protocol.Target{Node: n.id}
		target.Down = s.down(n.id)
		targets = append(targets, target)
	}
	rf := len(r.old)
	if rf == 0 {
		rf = len(s.nodes)
	}
	sets[0] = protocol.NewReplicaSet(old, rf)
	if r.lost != "" {
		sets[0] = sets[0].Survivors(len(r.old), rf)
	}
	if len(r.new) > 0 {
		sets[1] = protocol.NewReplicaSet(next, len(r.new))
	}
	sub.Place(epoch, rf, targets, sets, protocol.Trips{Read: hedgeAfter, Durable: hedgeAfter})
}

// down returns why a node cannot be reached, or nil.
func (s *scenario) down(node string) error {
	if s.behaviour[node] != "down" {
		return nil
	}
	return errSimNoConnection
}

func (s *scenario) newCoordinator(id string, incarnation uint64, offset time.Duration) *scenarioCoordinator {
	c := &scenarioCoordinator{id: id, epoch: s.epoch(), incarnation: incarnation, offset: offset, crashed: new(bool)}
	c.hlc = protocol.NewHLC(coord.Writer{ID: id, Incarnation: incarnation},
		func() time.Time { return s.wall(c.offset)() }, func() time.Duration { return 0 }, coord.DefaultMaxClockOffset)
	return c
}

func (s *scenario) coordinator(id string) *scenarioCoordinator {
	if s.coordinators[id] == nil {
		s.coordinators[id] = s.newCoordinator(id, 1, 0)
	}
	return s.coordinators[id]
}

func (s *scenario) crash(id string) {
	c := s.coordinator(id)
	*c.crashed = true
	for _, op := range c.running {
		if !*op.done {
			*op.done = true
			fmt.Fprintf(&s.out, "%s: cut off by the crash\n", op.label)
		}
	}
	s.coordinators[id] = s.newCoordinator(id, c.incarnation+1, c.offset)
}

func (s *scenario) concurrently(t *testing.T, input string) {
	var running []*bool
	for line := range strings.Lines(input) {
		words := strings.Fields(line)
		if delay, ok := strings.CutPrefix(words[0], "+"); ok {
			done := new(bool)
			s.after(parseDuration(t, delay), func() {
				switch words[1] {
				case "crash":
					s.crash(words[2])
					*done = true
					return
				case "node":
					id, how, _ := strings.Cut(words[2], "=")
					s.behaviour[id] = how
					*done = true
					return
				}
				inner := s.operation(t, words[1:])
				s.after(0, func() { s.waitFor(inner, done) })
			})
			running = append(running, done)
			continue
		}
		running = append(running, s.operation(t, words))
	}
	for _, done := range running {
		if err := s.runUntil(func() bool { return *done }); err != nil {
			t.Fatal(err)
		}
	}
}

func (s *scenario) waitFor(inner, done *bool) {
	if *inner {
		*done = true
		return
	}
	s.after(time.Millisecond, func() { s.waitFor(inner, done) })
}

// operation starts a put, get or delete, and returns a flag that is set when
// it has responded.
func (s *scenario) operation(t *testing.T, words []string) *bool {
	kind := words[0]
	c := s.coordinator(words[1])
	key := words[2]
	options := map[string]string{
		"level": "quorum", "timeout": "1s", "id": "", "hedge": "1h", "leave": "", "hedges": "100",
	}
	var value string
	for _, word := range words[3:] {
		if name, v, ok := strings.Cut(word, "="); ok && slices.Contains(slices.Sorted(maps.Keys(options)), name) {
			options[name] = v
		} else {
			value = word
		}
	}
	level, err := coord.ParseLevel(options["level"])
	if err != nil {
		t.Fatal(err)
	}
	started := s.now
	deadline := started.Add(parseDuration(t, options["timeout"]))
	hedgeAfter := parseDuration(t, options["hedge"])
	sub := protocol.NewReplicaPlan(tenantOfScenarios, key, 0, level, deadline)
	s.place(&sub, c.epoch, hedgeAfter)
	hedges, err := strconv.Atoi(options["hedges"])
	if err != nil {
		t.Fatal(err)
	}
	op := &simOp{world: s.world, down: s.down}
	idempotentRequest := coord.IdempotentRequest{Tenant: tenantOfScenarios, Key: key, IdempotencyKey: options["id"]}
	op.place = func() {
		c.epoch = s.epoch()
		s.place(op.replicaPlan(), c.epoch, hedgeAfter)
	}
	env := protocol.NewEnvironment(c.hlc, hedges)
	switch kind {
	case "get":
		op.read = &protocol.Read{ReplicaPlan: sub}
		op.read.Prepare(env, deadline, time.Time{}, protocol.ReadOptions{})
	case "copy":
		op.read = &protocol.Read{ReplicaPlan: sub}
		op.read.Prepare(env, deadline, time.Time{}, protocol.ReadOptions{Mode: protocol.ModeCopy, AwaitRepair: true})
	default:
		s.attempts++
		req := coord.WriteRequest{Value: []byte(value), Delete: kind == "delete", IdempotencyKey: options["id"]}
		op.write = &protocol.Write{ReplicaPlan: sub}
		op.write.Prepare(env, deadline, &req, coord.AttemptID{s.attempts})
	}
	crashed := c.crashed
	op.records = func(step protocol.StoreStep, done func(coord.IdempotencyRecord, error)) {
		s.after(time.Millisecond, func() {
			if *crashed {
				return
			}
			record := s.records.take(step, idempotentRequest, op.write, reservationTime)
			s.after(time.Millisecond, func() {
				if !*crashed {
					done(record, nil)
				}
			})
		})
	}
	op.calls = func(call *coord.Call, target int, done func(coord.Version, error)) {
		if !*crashed {
			s.deliver(t, s.node(op.replicaPlan().Targets[target].Node), call, deadline,
				func(v coord.Version, err error) {
					if !*crashed {
						done(v, err)
					}
				})
		}
	}
	done := new(bool)
	c.running = append(c.running, runningOp{strings.Join(words[:3], " "), done})
	op.finished = func(op *simOp) {
		if *crashed {
			return
		}
		*done = true
		took := time.Duration(s.now - started)
		fmt.Fprintf(&s.out, "%s after %v\n", s.describe(words, op), took)
	}
	op.start()
	if options["leave"] != "" {
		s.after(parseDuration(t, options["leave"]), func() {
			if *done || op.write == nil {
				return
			}
			*done = true
			outcome := op.write.Abandon(coord.ErrDeadlineExceeded, &op.fx)
			op.finished = func(*simOp) {}
			fmt.Fprintf(&s.out, "%s: the client has left: %s\n", strings.Join(words[:3], " "), outcome)
			op.dispatch()
		})
	}
	return done
}

func (s *scenario) deliver(
	t *testing.T, n *simNode, call *coord.Call, deadline protocol.Instant, done func(coord.Version, error),
) {
	switch how := s.behaviour[n.id]; how {
	case "lost":
		s.at(deadline, func() { done(coord.Version{}, errors.New("no response in time")) })
	case "down":
		s.after(0, func() { done(coord.Version{}, s.down(n.id)) })
	case "full":
		s.after(time.Millisecond, func() {
			if call.Kind == coord.CallApply {
				done(coord.Version{}, coord.ErrDiskFull)
				return
			}
			done(n.handle(call, s.wall(0)()))
		})
	default:
		delay := parseDuration(t, how)
		s.after(delay/2, func() {
			held, err := n.handle(call, s.wall(0)())
			s.after(delay-delay/2, func() { done(held, err) })
		})
	}
}

func (s *scenario) describe(words []string, op *simOp) string {
	label := strings.Join(words[:3], " ")
	if op.read != nil {
		result, err := op.read.Response()
		if err != nil {
			return fmt.Sprintf("%s: %v", label, err)
		}
		return fmt.Sprintf("%s: %q %s", label, result.Value, result.Clock)
	}
	result, err := op.write.Response()
	if failure := (*coord.WriteError)(nil); errors.As(err, &failure) {
		return fmt.Sprintf("%s: %s: %v", label, failure.Outcome, failure)
	}
	duplicate := ""
	if result.Duplicate {
		duplicate = " duplicate"
	}
	return fmt.Sprintf("%s: ok %s acks=%d%s", label, result.Clock, result.Replicas, duplicate)
}

func parseDuration(t *testing.T, s string) time.Duration {
	t.Helper()
	d, err := time.ParseDuration(s)
	if err != nil {
		t.Fatal(err)
	}
	return d
}
