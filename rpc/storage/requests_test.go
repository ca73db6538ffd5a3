package storage

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// filled returns a value in which no field is zero, and no two numbers or strings are equal.
func filled[T any]() (value T) {
	fill(reflect.ValueOf(&value).Elem(), new(int))
	return value
}

func fill(v reflect.Value, last *int) {
	*last++
	switch {
	case !v.CanSet():
	case v.Type() == reflect.TypeFor[coord.Head](): // Its fields exclude each other, and the conformance suite has all.
		v.Set(reflect.ValueOf(version(int64(*last), nil).Head))
	case v.Type() == reflect.TypeFor[coord.Order]():
		v.SetUint(uint64(coord.ByNameReversed))
	case v.Type() == reflect.TypeFor[time.Duration]():
		v.SetInt(int64(*last) * int64(time.Millisecond))
	case v.CanInt(), v.CanUint(), v.CanFloat():
		v.Set(reflect.ValueOf(*last).Convert(v.Type()))
	case v.Kind() == reflect.Bool:
		v.SetBool(true)
	case v.Kind() == reflect.String:
		v.SetString(fmt.Sprint("text-", *last))
	case v.Kind() == reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		fill(v.Elem(), last)
	case v.Kind() == reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		fill(v.Index(0), last)
	case v.Kind() == reflect.Array:
		for i := range v.Len() {
			fill(v.Index(i), last)
		}
	default:
		for i := range v.NumField() {
			fill(v.Field(i), last)
		}
	}
}

// sample is a request with a response.
type sample struct {
	request  coord.NodeRequest
	response any
}

// sampleOf returns a filled request and response, after adjustments for the fields that depend on each other.
func sampleOf[Request coord.Request[Response], Response any](adjustments ...func(*Request, *Response)) sample {
	req := filled[Request]()
	resp := filled[Response]()
	for _, adjust := range adjustments {
		adjust(&req, &resp)
	}
	return sample{req, resp}
}

// fullPage removes what only a brief listing has.
func fullPage[Request any](_ *Request, page *coord.ScanPage) {
	item := &page.Items[0]
	item.Size = 0
	item.Sized = false
	item.EndsFolder = false
}

// briefPage removes what a brief listing lacks, and makes the item match the request.
func briefPage(req *coord.ListRequest, page *coord.ScanPage) {
	item := &page.Items[0]
	item.Position.Keyspace = req.Keyspace
	item.Position.Key = req.Prefix + item.Position.Key
	item.Size = int32(len(item.Value))
	req.Keys = nil
	item.Head.Clock = nil
	item.Dead = 0
	item.Lease = nil
}

func samples() []sample {
	return []sample{
		sampleOf(briefPage),
		sampleOf(fullPage, func(r *coord.ListRequest, _ *coord.ScanPage) {
			r.Brief = false
			r.Keys[0].Keyspace = ""
		}),
		sampleOf(func(r *coord.CheckRequest, resp *coord.CheckResponse) {
			r.Keys[0].Keyspace = ""
			r.AllDatabases = false
			resp.Changes[0].Keyspace = r.Keyspace
		}),
		sampleOf(func(r *coord.ReportRequest, report *coord.Report) {
			r.Division.Starts[0] = 0
			r.Division.Parts[0] = 0
			r.Ranges[0].Keys[0].Keyspace = ""
			report.Walked.Expired[0].Keyspace = r.Keyspace
		}),
		sampleOf(func(r *coord.WalkRequest, walked *coord.Walked) {
			r.Rows.Keys[0].Keyspace = ""
			walked.Expired[0].Keyspace = r.Rows.Keyspace
		}),
		sampleOf(func(r *coord.DoubtRequest, doubted *[]int) {
			r.Versions[0].Keyspace = r.Keyspace
			*doubted = []int{0}
		}),
		sampleOf[coord.EndWalkRequest](),
		sampleOf(func(r *coord.ClaimRangeRequest, page *coord.ScanPage) { briefPage(&r.ListRequest, page) }),
		sampleOf(func(r *coord.IndexRequest, page *coord.ScanPage) {
			briefPage(&r.ListRequest, page)
			page.Items[0].Position.Key = coord.EntryName("\x03\xff", "key")
		}),
		sampleOf(fullPage[coord.ScanRequest]),
		sampleOf(fullPage[coord.GarbageRequest]),
		sampleOf(fullPage[coord.SnapshotRequest]),
		sampleOf(func(_ *coord.DescribeRequest, d *coord.NodeDescription) { d.Zone = "" }), // The server has its own.
		sampleOf(func(_ *coord.PromisesRequest, p *coord.OpenPromises) {
			p.Overdue[0].Keys[0].Version = coord.Version{}
			p.Overdue[0].Keys[0].HeadOnly = false
		}),
		sampleOf(func(r *coord.ChangesRequest, _ *coord.ChangesPage) { r.Wait = 0 }),
		sampleOf[coord.ChangesRequest](), sampleOf[coord.EndClaimsRequest](), sampleOf[coord.JournalRequest](),
		sampleOf[coord.IncarnationRequest](), sampleOf[coord.SizesRequest](), sampleOf[coord.CatalogRequest](),
		sampleOf[coord.CatalogSummaryRequest](), sampleOf[coord.RaiseGenerationRequest](),
		sampleOf[coord.ChecksumRequest](), sampleOf[coord.LowWaterMarksRequest](), sampleOf[coord.StripRequest](),
		sampleOf[coord.ForgetRequest](), sampleOf[coord.PruneRequest](), sampleOf[coord.DiscardRequest](),
		sampleOf[coord.ClearRequest](), sampleOf[coord.EraseRequest](), sampleOf[coord.HoldRequest](),
		sampleOf[coord.ReleaseRequest](), sampleOf[coord.CloseSnapshotRequest](), sampleOf[coord.HideRequest](),
	}
}

func TestEveryEncodingHasASample(t *testing.T) {
	for _, e := range encodings {
		if !slices.ContainsFunc(samples(), func(s sample) bool { return reflect.TypeOf(s.request) == e.request }) {
			t.Errorf("%v has no sample", e.request)
		}
	}
}

// scripted is a replica whose requests go to a function, once it has one.
type scripted struct {
	*memoryReplica
	scriptMu sync.Mutex
	script   func(coord.Header, coord.NodeRequest) (any, error)
}

func (s *scripted) serveBy(script func(coord.Header, coord.NodeRequest) (any, error)) {
	s.scriptMu.Lock()
	defer s.scriptMu.Unlock()
	s.script = script
}

func (s *scripted) Ask(ctx context.Context, h coord.Header, req coord.NodeRequest) (any, error) {
	s.scriptMu.Lock()
	defer s.scriptMu.Unlock()
	if s.script == nil {
		return s.memoryReplica.Ask(ctx, h, req)
	}
	return s.script(h, req)
}

// onAllRoutes runs a test with clients that together take every route of every request.
func onAllRoutes(t *testing.T, test func(*testing.T, *scripted, *Client)) {
	onBothStreams(t, func(t *testing.T, start starter) {
		for _, options := range []Options{{}, alwaysRPC()} {
			replica := &scripted{memoryReplica: newMemoryReplica()}
			test(t, replica, start(t, replica).connect(options))
		}
	})
}

func TestEveryFieldOfEveryRequestAndResponseArrives(t *testing.T) {
	onAllRoutes(t, func(t *testing.T, replica *scripted, client *Client) {
		sent := filled[coord.Header]()
		for _, s := range samples() {
			fencing := coord.FencingOf(s.request)
			replica.serveBy(func(h coord.Header, req coord.NodeRequest) (any, error) {
				if fencing.Apply(h) != fencing.Apply(sent) || !reflect.DeepEqual(req, s.request) {
					return nil, fmt.Errorf("the node has got %+v and %T%+v", h, req, req)
				}
				return s.response, nil
			})
			got, err := client.Ask(t.Context(), sent, s.request)
			if err != nil || !reflect.DeepEqual(got, s.response) {
				t.Errorf("%T%+v: got %+v and error %v, want %+v", s.request, s.request, got, err, s.response)
			}
		}
	})
}

// nodeErrors returns an error of each kind that a node returns.
func nodeErrors() []error {
	unavailable := func(err error) error { return errors.Join(coord.ErrReplicaUnavailable, err) }
	rejected := func(err error) error { return errors.Join(coord.ErrReplicaRejected, err) }
	return []error{
		coord.ErrReplicaUnavailable, coord.ErrReplicaRejected, unavailable(coord.ErrReplicaRejected),
		coord.ErrDiskFull, coord.ErrIndexIncomplete, coord.ErrChangesForgotten, coord.ErrPromisesOpen,
		coord.ErrLargeForRound, rejected(coord.ErrInvalidRequest), rejected(coord.ErrInvariant),
		unavailable(coord.ErrCorrupt), unavailable(coord.ErrSnapshotLost), unavailable(coord.ErrOverloaded),
		filled[*coord.StaleRingError](), filled[*coord.OlderDiskError](), filled[*coord.PreemptedError](),
		&coord.MissingKeysError{Keys: []coord.RoundKey{{Token: 1, Key: "k"}}},
	}
}

// meaningOf returns all that a coordinator can learn from an error, apart from its text.
func meaningOf(err error) (meaning []any) {
	for _, kind := range []error{
		coord.ErrReplicaUnavailable, coord.ErrReplicaRejected, coord.ErrDiskFull, coord.ErrIndexIncomplete,
		coord.ErrChangesForgotten, coord.ErrPromisesOpen, coord.ErrLargeForRound, coord.ErrInvalidRequest,
		coord.ErrInvariant, coord.ErrCorrupt, coord.ErrSnapshotLost, coord.ErrOverloaded,
	} {
		if errors.Is(err, kind) {
			meaning = append(meaning, kind)
		}
	}
	stale, _ := errors.AsType[*coord.StaleRingError](err)
	older, _ := errors.AsType[*coord.OlderDiskError](err)
	preempted, _ := errors.AsType[*coord.PreemptedError](err)
	missing, _ := errors.AsType[*coord.MissingKeysError](err)
	return append(meaning, stale, older, preempted, missing)
}

func wantMeaning(t *testing.T, call any, got, want error) {
	t.Helper()
	if !reflect.DeepEqual(meaningOf(got), meaningOf(want)) {
		t.Errorf("%T: got the error %v, want %v", call, meaningOf(got), meaningOf(want))
	}
}

func TestEveryErrorOfEveryCallKeepsItsMeaning(t *testing.T) {
	onAllRoutes(t, func(t *testing.T, replica *scripted, client *Client) {
		for _, want := range nodeErrors() {
			replica.serveBy(func(coord.Header, coord.NodeRequest) (any, error) { return nil, want })
			for _, s := range samples() {
				_, err := client.Ask(t.Context(), coord.Header{}, s.request)
				wantMeaning(t, s.request, err, want)
			}

			replica.failWith(want)
			done := make(ended, 1)
			client.Do(readCall("k", time.Minute, done))
			call := done.wait(t)
			wantMeaning(t, call, call.Err, want)
		}
	})
}
