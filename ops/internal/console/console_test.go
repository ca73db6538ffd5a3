package console

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"
	"google.golang.org/grpc/codes"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/internal/telemetry/health"
	"github.com/pairdb/coordinator/ops/internal/telemetry/metrics"
	"github.com/pairdb/coordinator/ops/internal/verdict"
	"github.com/pairdb/coordinator/ring"
	"github.com/pairdb/coordinator/rpc/collection"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/entry/rejections"
)

// aTrace is the trace of a hedged read.
var aTrace = &pb.Trace{Version: "7@coordinator-1/1{coordinator-1:1}", LeftOut: 2, Steps: []*pb.TraceStep{
	{Kind: "skip", NodeId: "storage-4", Error: "refused"},
	{AtUs: 10, Kind: "send", NodeId: "storage-1", What: "read"},
	{AtUs: 20, Kind: "send", NodeId: "storage-2", What: "read", Hedge: true},
	{AtUs: 300, Kind: "reply", NodeId: "storage-2", What: "read", Relation: "same", Version: "v"},
	{AtUs: 310, Kind: "response"},
}}

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// engine returns data chosen by the test.
type engine struct {
	status  coord.Status
	copies  []coord.Copy
	explain coord.Explanation
	err     error
	read    coord.ReadRequest // the last one
	readErr error

	copiesOf  map[string][]coord.Copy // copiesOf replaces copies for some keys.
	tenants   []coord.Tenant
	migration coord.MigrationState
	watch     func(context.Context, coord.WatchRequest, func(coord.WatchUpdate) error) error
}

func (e *engine) Tenants(context.Context, string, int) ([]coord.Tenant, error) { return e.tenants, nil }
func (e *engine) StoredSizes(_ context.Context, tenants []coord.Tenant) (coord.StoredSizes, error) {
	return coord.StoredSizes{Usage: slices.Repeat([]coord.Usage{{Live: 4096, Tombstones: 5}}, len(tenants))}, nil
}
func (e *engine) Coordinators(context.Context) ([]coord.RunningCoordinator, error) {
	return []coord.RunningCoordinator{
		{
			Writer:      coord.Writer{ID: "coordinator-2"},
			Version:     "1.2.4",
			StartedAt:   time.Unix(2, 0),
			GRPCAddress: "10.0.0.2:50051",
		},
	}, nil
}
func (e *engine) Migration(context.Context, string) (coord.MigrationState, error) {
	return e.migration, nil
}

func (e *engine) Watch(
	ctx context.Context, _ coord.Meter, r coord.WatchRequest, send func(coord.WatchUpdate) error,
) error {
	return e.watch(ctx, r, send)
}

func (e *engine) Status(context.Context) coord.Status {
	s := e.status
	s.Nodes = slices.Clone(s.Nodes)
	if e.migration.Status == coord.MigrationInProgress {
		s.Migration = new(e.migration)
	}
	return s
}
func (e *engine) ReplicationFactors() []int { return nil }

func (e *engine) Outages([]coord.NodeState) []coord.Outage { return nil }
func (e *engine) Postponed() []coord.MigrationState        { return nil }
func (e *engine) Counters() coord.Counters                 { return coord.Counters{HintsReplayed: 3, HintsGivenUp: 4} }
func (e *engine) Explain(_ context.Context, tenant, key string, _ coord.Level) (coord.Explanation, error) {
	if tenant != "shop" || !strings.HasPrefix(key, "cart") {
		return coord.Explanation{}, fmt.Errorf("%w: %q", coord.ErrTenantNotFound, tenant)
	}
	return e.explain, e.err
}
func (e *engine) Inspect(_ context.Context, _, key string) ([]coord.Copy, error) {
	if copies, ok := e.copiesOf[key]; ok {
		return copies, e.err
	}
	return e.copies, e.err
}

func (e *engine) Read(_ context.Context, _ coord.Meter, r coord.ReadRequest) (coord.ReadResult, error) {
	e.read = r
	return coord.ReadResult{}, e.readErr
}

func threeNodes() *engine {
	e := &engine{status: coord.Status{NodeID: "coordinator-1", Epoch: 3, InFlight: 2, StartedAt: time.Unix(1000, 0)}}
	for i := range 3 {
		e.status.Nodes = append(e.status.Nodes, coord.NodeState{StorageNode: coord.StorageNode{
			ID:           fmt.Sprintf("storage-%d", i+1),
			Host:         "10.0.0.1",
			Port:         7000 + i,
			VirtualNodes: 150,
			Status:       coord.NodeActive,
		}})
	}
	e.status.Nodes[1].Unavailable = errors.New("connection refused")
	e.status.Nodes[1].Backlog = coord.HintBacklog{
		Hints: 7, Bytes: 700, Oldest: time.Now().Add(-time.Minute), DirtyRanges: 2,
	}
	return e
}

func options() Options {
	h := health.New(nil)
	h.Opened()
	h.RingLoaded()
	return Options{
		Version: "1.2.3", Metrics: metrics.New("", ""),
		Observer: &verdict.Observer{Health: h, Failed: func() uint64 { return 0 }},
		Requests: new(Requests), ShowKeys: true,
		TraceMessage: func(*coord.Trace) *pb.Trace { return aTrace },
	}
}

// serve runs a console until the test ends.
func serve(t *testing.T, o Options, e *engine) (base string, c *Console) {
	t.Helper()
	c = New(o)
	if e != nil {
		c.Attach(e.parts())
	}
	server := httptest.NewServer(c)
	t.Cleanup(func() {
		c.Close()
		server.Close()
		http.DefaultClient.CloseIdleConnections()
	})
	return server.URL, c
}

// follow opens a stream and returns a function that reads the next state.
func follow(t *testing.T, base, token string) func() state {
	t.Helper()
	request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, base+"/console/events", nil)
	if err != nil {
		t.Fatal(err)
	}
	if token != "" {
		request.Header.Set("Authorization", "Bearer "+token)
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { response.Body.Close() })
	if response.StatusCode != http.StatusOK || response.Header.Get("Content-Type") != "text/event-stream" {
		t.Fatalf("events: %s", response.Status)
	}
	lines := bufio.NewScanner(response.Body)
	lines.Buffer(nil, 4<<20)
	return func() state {
		t.Helper()
		for lines.Scan() {
			if data, ok := strings.CutPrefix(lines.Text(), "data: "); ok {
				var s state
				if err := json.Unmarshal([]byte(data), &s); err != nil {
					t.Fatal(err)
				}
				return s
			}
		}
		t.Fatalf("the stream ended: %v", lines.Err())
		return state{}
	}
}

func TestPageNeedsNothingFromElsewhere(t *testing.T) {
	base, _ := serve(t, options(), nil)
	for path, name := range files {
		path = strings.TrimSuffix(path, "{$}")
		response, err := http.Get(base + path)
		if err != nil {
			t.Fatal(err)
		}
		text, err := io.ReadAll(response.Body)
		response.Body.Close()
		if err != nil || response.StatusCode != http.StatusOK || len(text) == 0 ||
			response.Header.Get("Content-Type") == "" {
			t.Errorf("%s: %s, %d bytes, %v", path, response.Status, len(text), err)
		}
		policy := response.Header.Get("Content-Security-Policy")
		if !strings.Contains(policy, "default-src 'none'") || strings.Contains(policy, "unsafe") {
			t.Errorf("%s has policy %q", path, policy)
		}
		for _, foreign := range []string{"https://", "innerHTML", "style=\"", "onclick"} {
			if strings.Contains(string(text), foreign) && !strings.HasPrefix(name, "uplot/") {
				t.Errorf("%s holds %s", path, foreign)
			}
		}
	}
}

func TestStreamReportsTheState(t *testing.T) {
	t.Parallel()
	o := options()
	e := threeNodes()
	o.Requests.Add(Request{
		At: time.Unix(1, 0), Operation: "read", Tenant: "shop", Key: "cart", Code: "Unavailable", Took: time.Second,
		Err: errors.New("no quorum"),
	})
	o.TenantLimits = coord.TenantLimits{OperationsPerSecond: 100, Concurrency: 5}
	e.tenants = []coord.Tenant{
		{ID: "shop", ReplicationFactor: 3, Limits: coord.TenantLimits{Concurrency: coord.NoLimit}},
	}
	e.migration = coord.MigrationState{
		Migration: coord.Migration{
			ID: "m1", Kind: coord.MigrationAdd, Status: coord.MigrationInProgress, Node: "storage-4",
		},
		MigrationProgress: coord.MigrationProgress{Keys: 3, Total: 10, Part: 0.25},
	}
	base, _ := serve(t, o, e)
	next := follow(t, base, "")
	s := next()
	if s.NodeID != "coordinator-1" || s.Version != "1.2.3" || s.InFlight != 2 || s.Repairs.Delivered != 3 ||
		s.Repairs.Dropped != 4 {
		t.Errorf("got %+v", s)
	}
	down := s.Nodes[1]
	if down.State != "down" || down.Reason != "connection refused" || down.Hints != 7 || down.DirtyRanges != 2 ||
		down.OldestSeconds < 59 || down.Address != "10.0.0.1:7001" {
		t.Errorf("the node that is down: %+v", down)
	}
	if s.Migration == nil || *s.Migration != (shownMigration{"storage-4 joins", 3, 10, 0.25}) {
		t.Errorf("migration %+v", s.Migration)
	}
	if len(s.Requests) != 1 || s.Requests[0].Key != "cart" || s.Requests[0].Error != "no quorum" ||
		s.Requests[0].TookMillis != 1000 {
		t.Errorf("requests %+v", s.Requests)
	}
	if len(s.Findings) == 0 || !strings.Contains(s.Findings[0].What, "1 of 3 storage nodes is down") {
		t.Errorf("findings %+v", s.Findings)
	}
	if len(s.Events) == 0 {
		t.Error("no events")
	}
	// Load is measured between two samples.
	o.Metrics.Request("ReadKeyValue", codes.OK, time.Millisecond)
	o.Metrics.TenantRequest("shop", false, codes.OK, time.Millisecond)
	o.Metrics.Events().ReplicaCall("storage-1", coord.CallRead, time.Millisecond, nil)
	for s.Reads.PerSecond == 0 || len(s.Tenants) == 0 || s.Tenants[0].Factor == 0 {
		s = next()
		// Unchanged data is not sent again.
		if s.Requests != nil {
			t.Fatalf("requests are sent again: %v", s.Requests)
		}
	}
	if up := s.Nodes[0]; up.State != "up" || up.Calls.PerSecond == 0 || up.Calls.P95 == 0 || s.Writes.PerSecond != 0 {
		t.Errorf("the node that is up: %+v", up)
	}
	c := s.Coordinators
	if len(c) != 1 ||
		c[0] != (shownCoordinator{ID: "coordinator-2", Version: "1.2.4", StartedMillis: 2000, GRPC: "10.0.0.2:50051"}) {
		t.Errorf("coordinators %+v", c)
	}
	shop := s.Tenants[0]
	if len(s.Tenants) != 1 || shop.ID != "shop" || shop.Factor != 3 || shop.Reads == 0 || shop.Stored != 4096 ||
		shop.Overhead != 5 || shop.Limits != (shownLimits{Operations: 100}) {
		t.Errorf("tenants %+v", s.Tenants)
	}
}

func TestClosedConsoleEndsItsStreams(t *testing.T) {
	base, c := serve(t, options(), threeNodes())
	next := follow(t, base, "")
	next()
	response, err := http.Get(base + "/console/events")
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	c.Close()
	if _, err := io.ReadAll(response.Body); err != nil {
		t.Errorf("the stream did not end gracefully: %v", err)
	}
}

func TestStreamsAreBounded(t *testing.T) {
	base, _ := serve(t, options(), threeNodes())
	for range maxStreams {
		follow(t, base, "")()
	}
	response, err := http.Get(base + "/console/events")
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusServiceUnavailable {
		t.Errorf("one stream too many: %s", response.Status)
	}
}

// ask requests a key.
func ask(t *testing.T, base, contentType, body string) (int, string) {
	t.Helper()
	return askAt(t, base+"/console/key", contentType, body)
}

func askAt(t *testing.T, url, contentType, body string) (int, string) {
	t.Helper()
	response, err := http.Post(url, contentType, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err != nil {
		t.Fatal(err)
	}
	return response.StatusCode, string(text)
}

func TestKeyIsShownOnEachReplica(t *testing.T) {
	e := threeNodes()
	writer := coord.Writer{ID: "coordinator-1", Incarnation: 2}
	clock := coord.Clock{{ID: "coordinator-1", Counter: 4}}
	e.explain = coord.Explanation{Token: 1 << 63, ReplicationFactor: 5, Replicas: []coord.ExplainedReplica{
		{Node: coord.StorageNode{ID: "storage-2"}, Place: 2},
		{Node: coord.StorageNode{ID: "storage-1"}, Place: 1, Standing: coord.Down}}}
	e.copies = []coord.Copy{
		{
			Node: "a",
			Version: coord.Version{
				Head:  coord.Head{Timestamp: 1795626910187539238, Writer: writer, Clock: clock},
				Value: []byte("grüß dich"),
			},
			Highest: true,
			Took:    1500 * time.Microsecond,
		},
		{
			Node: "b",
			Version: coord.Version{
				Head: coord.Head{Timestamp: 5, Writer: writer, Clock: clock}, Value: []byte{0, 255},
			},
			Relation: coord.Before,
		},
		{
			Node:     "c",
			Version:  coord.Version{Head: coord.Head{Timestamp: 6, Writer: writer, Clock: clock, Tombstone: true}},
			Relation: coord.Concurrent,
		},
		{Node: "d"},
		{Node: "e", Err: errors.New("connection refused")},
	}
	base, _ := serve(t, options(), e)
	status, text := ask(t, base, "application/json", `{"tenant":"shop","key":"cart"}`)
	var got keyResponse
	if err := json.Unmarshal([]byte(text), &got); err != nil || status != http.StatusOK {
		t.Fatalf("%d %s: %v", status, text, err)
	}
	if got.Place != 0.5 || got.Token != "8000000000000000" || got.Factor != 5 ||
		got.Replicas[1] != (shownReplica{"storage-1", 1, "down"}) {
		t.Errorf("got %+v", got)
	}
	want := []shownCopy{
		{Node: "a", TookMillis: 1.5, Held: "value", Value: "grüß dich", Size: 11, Timestamp: 1795626910187539238,
			UpdatedAt: "2026-11-25T17:15:10.187539238Z", Writer: "coordinator-1/2", Clock: "{coordinator-1:4}",
			Relation: "highest"},
		{
			Node: "b", Held: "value", Value: "00ff", Binary: true, Size: 2, Timestamp: 5,
			UpdatedAt: "1970-01-01T00:00:00.000000005Z",
			Writer:    "coordinator-1/2", Clock: "{coordinator-1:4}", Relation: "outdated",
		},
		{Node: "c", Held: "deleted", Timestamp: 6, UpdatedAt: "1970-01-01T00:00:00.000000006Z",
			Writer: "coordinator-1/2", Clock: "{coordinator-1:4}", Relation: "concurrent"},
		{Node: "d", Held: "absent"},
		{Node: "e", Error: "connection refused"},
	}
	for i := range want {
		if got.Copies[i] != want[i] {
			t.Errorf("copy %d: %+v\nwant %+v", i, got.Copies[i], want[i])
		}
	}
}

func TestAbsentKeyNamesItsOtherSpelling(t *testing.T) {
	live := coord.Copy{Highest: true}
	live.Version.Timestamp = 1
	deleted := live
	deleted.Version.Tombstone = true
	e := threeNodes()
	e.copiesOf = map[string][]coord.Copy{
		"cart/=a1": {live}, "cart/2": {live}, "cart/=a2": {deleted}, "cart/=a3": {deleted},
		"cart/4": {live}, "cart/=a4": {live},
	}
	base, _ := serve(t, options(), e)
	for key, want := range map[string]string{"cart/1": "cart/=a1", "cart/=a2": "cart/2", "cart/3": "", "cart/4": ""} {
		status, text := ask(t, base, "application/json", `{"tenant":"shop","key":"`+key+`"}`)
		var got keyResponse
		if json.Unmarshal([]byte(text), &got) != nil || status != http.StatusOK || got.OtherSpelling != want {
			t.Errorf("%s: got %d %s, want %q", key, status, text, want)
		}
	}
}

func TestBadQuestionsAboutKeys(t *testing.T) {
	t.Parallel()
	base, _ := serve(t, options(), threeNodes())
	for _, test := range []struct {
		contentType, body string
		status            int
		says              string
	}{
		{"application/json", `{"tenant":"nobody","key":"k"}`, 404, "nobody"},
		{"application/json", `{"tenant":"","key":"k"}`, 400, "a tenant without"},
		{"application/json", `{"tenant":"a:b","key":"k"}`, 400, "without a colon"},
		{"application/json", `{"tenant":"t"`, 400, "not valid JSON"},
		{"application/json", `{"tenant":"` + strings.Repeat("t", maxRequestBytes) + `"}`, 400, "at most"},
		{"text/plain", `{"tenant":"shop","key":"cart"}`, 415, "want application/json"},
	} {
		status, text := ask(t, base, test.contentType, test.body)
		if status != test.status || !strings.Contains(text, test.says) {
			t.Errorf("%.60s: %d %.200s, want %d with %q", test.body, status, text, test.status, test.says)
		}
	}
}

// Without authentication, keys and values are shown only with -dev.
func TestKeysAreHiddenFromStrangers(t *testing.T) {
	o := options()
	e := threeNodes()
	o.ShowKeys = false
	o.Requests.Add(Request{
		Operation: "read",
		Tenant:    "shop",
		Key:       "secret-key",
		Code:      "Unavailable",
		Err:       errors.New("read secret-key: no quorum"),
	})
	base, c := serve(t, o, e)
	for _, pattern := range Routes() {
		if slices.Contains([]string{"GET /console/events", "GET /console/session", "GET /console/tenants"}, pattern) {
			continue
		}
		method, path, _ := strings.Cut(pattern, " ")
		w := httptest.NewRecorder()
		c.ServeHTTP(w, httptest.NewRequest(method, path, nil))
		if w.Code != http.StatusForbidden {
			t.Errorf("%s: %d %s", pattern, w.Code, w.Body)
		}
	}
	s := follow(t, base, "")()
	if len(s.Requests) != 1 || s.Requests[0].Key != "" || s.Requests[0].Error != "" || s.Requests[0].Tenant != "shop" {
		t.Errorf("requests %+v", s.Requests)
	}
}

func TestAuthorization(t *testing.T) {
	o := options()
	o.ShowKeys = false
	o.Authorize = func(_ string, next http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			switch r.Header.Get("Authorization") {
			case "Bearer admin":
				next.ServeHTTP(w, r)
			case "Bearer user":
				w.WriteHeader(http.StatusForbidden)
			default:
				w.WriteHeader(http.StatusUnauthorized)
			}
		})
	}
	base, _ := serve(t, o, threeNodes())
	for token, want := range map[string]int{"": 401, "user": 403} {
		for _, path := range Routes() {
			method, path, _ := strings.Cut(path, " ")
			request, err := http.NewRequestWithContext(t.Context(), method, base+path, nil)
			if err != nil {
				t.Fatal(err)
			}
			request.Header.Set("Authorization", "Bearer "+token)
			response, err := http.DefaultClient.Do(request)
			if err != nil {
				t.Fatal(err)
			}
			response.Body.Close()
			if response.StatusCode != want {
				t.Errorf("%s %s with token %q: %s", method, path, token, response.Status)
			}
		}
	}
	follow(t, base, "admin")()
	// The page itself contains no data, and asks for the token.
	response, err := http.Get(base + "/")
	if err != nil {
		t.Fatal(err)
	}
	response.Body.Close()
	if response.StatusCode != http.StatusOK {
		t.Errorf("the page: %s", response.Status)
	}
}

func TestBeforeThereIsAnEngine(t *testing.T) {
	t.Parallel()
	o := options()
	o.Observer.Health = health.New(nil)
	o.Observer.Health.Check("metadata", func(context.Context) error { return errors.New("connection refused") })
	o.Observer.Health.Waiting("open the metadata store")
	base, c := serve(t, o, nil)
	next := follow(t, base, "")
	s := next()
	if len(s.Stores) != 1 || s.Stores[0].Up || s.Nodes != nil || len(s.Findings) != 1 ||
		!strings.Contains(s.Findings[0].Do, "connection refused") {
		t.Errorf("it shows %+v", s)
	}
	c.Attach(threeNodes().parts())
	if s := next(); len(s.Nodes) != 3 {
		t.Errorf("with an engine it shows %+v", s)
	}
}

// The owner of the arc that contains a token is the first replica of its keys.
func TestRingPictureAgreesWithTheRing(t *testing.T) {
	// Each token has one owner without groups, and three in a full group.
	for group, owners := range map[string]int{"": 1, "group-1": 3} {
		status := threeNodes().status
		var nodes []ring.Node
		for i := range status.Nodes {
			status.Nodes[i].Group = group
			nodes = append(nodes, status.Nodes[i].OnRing())
		}
		r, err := ring.New(nodes)
		if err != nil {
			t.Fatal(err)
		}

		shown := draw(status)
		for i := range 3000 {
			token := ring.Partitioner{Tenant: "t"}.Token(fmt.Sprint(i))
			arc, _ := slices.BinarySearch(shown.Ends, fraction(token))
			drawn := shown.Owners[arc%len(shown.Ends)]
			for _, replica := range r.Replicas(nil, token, owners) {
				if len(drawn) != owners || !slices.Contains(drawn, int(replica)) {
					t.Fatalf("token %x is drawn on the nodes %v, and lives on node %d", uint64(token), drawn, replica)
				}
			}
		}
	}
}

func TestLargeRingIsShownByItsShares(t *testing.T) {
	status := coord.Status{}
	for i := range 3 {
		status.Nodes = append(status.Nodes, coord.NodeState{
			StorageNode: coord.StorageNode{ID: fmt.Sprint(i), VirtualNodes: maxArcs, Status: coord.NodeActive},
		})
	}
	status.Nodes[2].Status = coord.NodeDraining // not on the ring
	if shown := draw(status); len(shown.Nodes) != 2 || len(shown.Ends) != 2 || math.Abs(shown.Ends[1]-1) > 1e-9 {
		t.Errorf("got %+v", shown)
	}
}

func TestValuesAreCutAtACharacter(t *testing.T) {
	long := strings.Repeat("ü", maxShownBytes)
	text, binary := showValue([]byte("x" + long))
	if binary || !strings.HasSuffix(text, "ü…") || len(text) > maxShownBytes+4 {
		t.Errorf("binary %t, %d bytes, end %q", binary, len(text), text[len(text)-8:])
	}
}

// The steps of a traced read are shown, also if it failed.
func TestTracedRead(t *testing.T) {
	for name, c := range map[string]struct {
		err   error
		found bool
		shown string
	}{
		"found":  {nil, true, ""},
		"absent": {coord.ErrKeyNotFound, false, ""},
		"failed": {errors.New("1 of 2 replicas responded"), false, "1 of 2 replicas responded"},
	} {
		t.Run(name, func(t *testing.T) {
			e := threeNodes()
			e.readErr = c.err
			base, _ := serve(t, options(), e)
			response, err := http.Post(base+"/console/trace",
				"application/json", strings.NewReader(`{"tenant":"shop","key":"cart","consistency":"all"}`))
			if err != nil {
				t.Fatal(err)
			}
			defer response.Body.Close()
			var got traceResponse
			if err := json.NewDecoder(response.Body).Decode(&got); err != nil || response.StatusCode != http.StatusOK {
				t.Fatalf("%s: %v", response.Status, err)
			}
			r := e.read
			if r.Tenant != "shop" || r.Key != "cart" || r.Level != coord.All || r.Trace == nil || r.Deadline.IsZero() {
				t.Errorf("read %+v", r)
			}
			if got.Found != c.found || got.Error != c.shown || got.Version != aTrace.Version || got.LeftOut != 2 ||
				got.EndMicros != 310 || len(got.Rows) != 4 {
				t.Errorf("got %+v", got)
			}
			if r := got.Rows; len(r) == 4 && (!r[0].Skipped || !r[1].Open || !r[2].Hedge || r[2].From != 20 ||
				r[2].To != 300 || r[3].What != "response") {
				t.Errorf("rows %+v", r)
			}
		})
	}
	base, _ := serve(t, options(), threeNodes())
	response, err := http.Post(base+"/console/trace",
		"application/json", strings.NewReader(`{"tenant":"shop","key":"cart","consistency":"most"}`))
	if err != nil {
		t.Fatal(err)
	}
	response.Body.Close()
	if response.StatusCode != http.StatusBadRequest {
		t.Errorf("an unknown level: %s", response.Status)
	}
}

func TestStreamReportsRejections(t *testing.T) {
	t.Parallel()
	o := options()
	o.Rejections = new(rejections.Counter)
	o.Rejections.Add(rejections.HTTP, rejections.ConnectionLimit)
	o.Rejections.AddUnknownCommand("HSET", true)
	o.Rejections.AddUnknownCommand("HSET", true)
	base, _ := serve(t, o, threeNodes())
	want := []shownRejection{{"redis", "UNKNOWN_COMMAND", "hset", 2}, {"http", "CONNECTION_LIMIT", "", 1}}
	if got := follow(t, base, "")().Rejections; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestStreamReportsLargeCollections(t *testing.T) {
	t.Parallel()
	o := options()
	o.Collections = new(collection.Census)
	list := collection.Encode(coord.TypeList, make([]collection.Member, 5000))
	o.Collections.Observe("shop", "queue", new(coord.State), &coord.Mutation{
		Kind: coord.MutationSet, Type: coord.TypeList, Value: list,
	})
	base, _ := serve(t, o, threeNodes())
	got := follow(t, base, "")().Collections
	if !slices.Equal(got, []collection.Large{{Tenant: "shop", Key: "queue", Members: 5000}}) {
		t.Errorf("got %v", got)
	}
}

func (e *engine) parts() *Engine {
	return &Engine{Status: e, Replicas: e, Cluster: e, Migrations: e, Read: e.Read, Watch: e.Watch, Tenants: e.Tenants}
}

func TestUnknownFieldOfAQuestionIsRefused(t *testing.T) {
	base, _ := serve(t, options(), threeNodes())
	status, text := ask(t, base, "application/json", `{"tenant":"shop","key":"cart","level":"all"}`)
	if status != http.StatusBadRequest || !strings.Contains(text, "level") {
		t.Errorf("%d %s", status, text)
	}
}
