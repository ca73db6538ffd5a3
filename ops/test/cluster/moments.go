package cluster

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
)

const (
	momentPrefix = "moment/"
	// maxOpenWrites is how many writes in doubt and expiries one history has. Each of them doubles the search.
	maxOpenWrites = 4
)

var momentIndex = coord.Index{Tenants: coord.AllTenants, Prefix: momentPrefix + "*/", Fields: []string{"rank"}}

// Moments runs queries, counts, listings and reads of many keys beside writes, transactions and expiries of a few keys.
// Their one history must be strictly serializable.
func Moments() Workload {
	return func(c *Cluster) func() {
		var all []*momentHistory
		create := func(ctx context.Context, e *engine.Coordinator) error { return createIndex(ctx, e, momentIndex) }
		c.Client(time.Second, func() {
			if len(all) == 0 || all[len(all)-1].open() >= maxOpenWrites {
				c.send(false, create)
				all = append(all, newMomentHistory(c))
			}
			all[len(all)-1].burst()
		})
		return func() {
			for _, h := range all {
				if !h.serializable() {
					slices.SortFunc(h.steps, func(a, b momentStep) int { return cmp.Compare(a.called, b.called) })
					c.Errorf("pages of one moment are not strictly serializable:%s", lines(h.steps))
				}
			}
		}
	}
}

// momentHistory is what has happened to the keys of one prefix.
type momentHistory struct {
	*Cluster
	prefix string
	names  []string

	mu    sync.Mutex
	steps []momentStep
}

// momentStep is a change of some keys, a read of one, or a page.
type momentStep struct {
	attempt
	expected, written, found Values
	page                     *momentPage
}

func (s momentStep) String() string {
	const format = "expected=%q written=%q found=%q page=%+v %v"
	text := fmt.Sprintf(format, s.expected, s.written, s.found, s.page, s.attempt)
	return strings.ReplaceAll(text, padding, "...")
}

// momentPage is a request for the keys from a rank on, in some order, and its response.
type momentPage struct {
	lowest, offset, limit      int
	byIndex, reverse, counting bool
	sorts                      bool // sorts orders a scan by rank.
	countUpTo                  int
	named                      []string

	keys, values []string
	count, total int
	measures     string // measures are the sum and the maximum of the ranks in a count.
}

func newMomentHistory(c *Cluster) *momentHistory {
	prefix := momentPrefix + c.uniqueID() + pick(c.Rand, append([]string{""}, c.clients.tags...)) + "/"
	return &momentHistory{Cluster: c, prefix: prefix, names: tagged(prefix, c.someTags(), jointKeys)}
}

func (h *momentHistory) record(s momentStep) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if s.outcome == succeeded || (s.outcome == inDoubt && s.written != nil) {
		h.steps = append(h.steps, s)
	}
}

func (h *momentHistory) open() (n int) {
	for _, s := range h.steps {
		if s.outcome == inDoubt {
			n++
		}
	}
	return n
}

// burst runs two writers beside two readers.
func (h *momentHistory) burst() {
	var clients sync.WaitGroup
	for _, step := range []func(){h.write, h.write, h.read, h.read} {
		clients.Go(func() {
			for range 1 + h.Rand.IntN(3) {
				time.Sleep(upTo(h.Rand, 5*time.Millisecond))
				step()
			}
		})
	}
	clients.Wait()
}

func (h *momentHistory) value() string {
	value := fmt.Sprintf(`{"id":%q,"rank":%d}`, h.uniqueID(), h.Rand.IntN(fieldValues))
	return pick(h.Rand, []string{"", value, value, value, value, padding + value})
}

func rankOf(value string) int {
	var d document
	_ = json.Unmarshal([]byte(value), &d) // The empty value has no rank, and the callers know that.
	return d.Rank
}

func (h *momentHistory) write() {
	order := h.Rand.Perm(jointKeys)
	key := h.names[order[0]]
	written := Values{key: h.value()}
	switch n := h.Rand.IntN(16); {
	case n == 0 && written[key] != "":
		set := coord.Mutation{Kind: coord.MutationSet, Value: []byte(written[key])}
		set.Expires = time.Now().Add(upTo(h.Rand, 50*time.Millisecond)).UnixNano()
		_, a := h.update(key, h.uniqueID(), func(string) (coord.Mutation, string) { return set, "" })
		h.record(momentStep{attempt: a, written: written})
		if a.outcome != notApplied {
			a.outcome = inDoubt // The clocks differ, so the value may expire at any time, but only once.
			h.record(momentStep{attempt: a, expected: written, written: Values{key: ""}})
		}
	case n < 8:
		h.record(momentStep{attempt: h.writeRegister(key, written[key]).attempt, written: written})
	default:
		written[h.names[order[1]]] = h.value()
		req := Transaction(nil, slices.Sorted(maps.Keys(written)), func(Values) Values { return written })
		req.TakesLocks = n < 11
		_, a := h.transact(h.Rand.IntN(len(h.Coordinators)), req)
		h.record(momentStep{attempt: a, written: written})
	}
}

func (h *momentHistory) read() {
	if h.Rand.IntN(6) == 0 {
		key := pick(h.Rand, h.names)
		r := h.readRegister(key)
		h.record(momentStep{attempt: r.attempt, found: Values{key: r.found}})
		return
	}

	p := &momentPage{limit: pick(h.Rand, []int{1, 2, 10, 10}), reverse: h.Rand.IntN(2) == 0}
	ask := pick(h.Rand, []func(context.Context, *engine.Coordinator, *momentPage) error{h.query, h.query, h.list})
	a := h.send(false, func(ctx context.Context, e *engine.Coordinator) error { return ask(ctx, e, p) })
	h.record(momentStep{attempt: a, page: p})
}

func (h *momentHistory) query(ctx context.Context, e *engine.Coordinator, p *momentPage) error {
	p.lowest = h.Rand.IntN(2)
	p.byIndex = h.Rand.IntN(4) > 0
	p.counting = h.Rand.IntN(4) == 0
	if p.counting {
		p.limit = 0
	} else {
		p.offset = h.Rand.IntN(5) / 4
		p.sorts = !p.byIndex && h.Rand.IntN(2) == 0
		p.countUpTo = pick(h.Rand, []int{0, 0, 0, 2, 10})
	}
	req := coord.QueryRequest{
		Tenant: Tenant, Prefix: h.prefix, Where: fmt.Sprintf(`[["rank",">=",%d]]`, p.lowest), Scan: !p.byIndex,
		Reverse: p.reverse, Count: p.counting, Values: true, Offset: p.offset, Limit: p.limit, Whole: true,
		CountUpTo: p.countUpTo,
	}
	if p.byIndex || p.sorts {
		req.OrderBy = momentIndex.Fields
	}
	if p.counting && h.Rand.IntN(2) == 0 {
		req.Sum = momentIndex.Fields
		req.Max = momentIndex.Fields
	}
	page, err := e.Queries.Query(ctx, coord.Free{}, req)
	p.take(page.Keys, page.Values)
	p.count = page.Count
	p.total = page.Total
	for _, g := range page.Groups {
		p.measures = g.Sum["rank"] + " " + g.Max["rank"]
	}
	return err
}

func (h *momentHistory) list(ctx context.Context, e *engine.Coordinator, p *momentPage) error {
	req := coord.KeysRequest{Tenant: Tenant, Prefix: h.prefix, Values: true, OneMoment: true, Whole: true}
	if h.Rand.IntN(2) == 0 {
		p.named = slices.Delete(slices.Clone(h.names), 1, 1+h.Rand.IntN(2))
		p.reverse = false
		req.Prefix = ""
	}
	req.Keys = p.named
	req.Reverse = p.reverse
	req.Limit = p.limit
	page, err := e.Keys(ctx, coord.Free{}, req)
	p.take(page.Keys, page.Values)
	p.count = len(page.Keys)
	return err
}

func (p *momentPage) take(keys []string, values []coord.ListedValue) {
	p.keys = keys
	for _, v := range values {
		p.values = append(p.values, string(v.Value))
	}
}

// shows reports whether the page is right for some values.
func (p *momentPage) shows(state Values) bool {
	keys := slices.DeleteFunc(slices.Sorted(maps.Keys(state)), func(key string) bool {
		return !p.matches(state[key]) || (p.named != nil && !slices.Contains(p.named, key))
	})
	if p.counting {
		return len(keys) == p.count && (p.measures == "" || p.measures == measuresOf(state, keys))
	}
	if min(len(keys), p.countUpTo) != p.total {
		return false
	}
	if p.byIndex || p.sorts {
		slices.SortStableFunc(keys, func(a, b string) int { return rankOf(state[a]) - rankOf(state[b]) })
	}
	if p.reverse {
		slices.Reverse(keys)
	}
	keys = keys[min(p.offset, len(keys)):min(p.offset+p.limit, len(keys))]
	hasValue := func(key, value string) bool { return state[key] == value }
	return slices.Equal(keys, p.keys) && slices.EqualFunc(keys, p.values, hasValue)
}

// measuresOf returns momentPage.measures for some keys.
func measuresOf(state Values, keys []string) string {
	if len(keys) == 0 {
		return "0 null"
	}
	sum, highest := 0, 0
	for _, key := range keys {
		sum += rankOf(state[key])
		highest = max(highest, rankOf(state[key]))
	}
	return fmt.Sprint(sum, highest)
}

func (p *momentPage) matches(value string) bool { return value != "" && rankOf(value) >= p.lowest }

// excused returns the keys that the page of a step may omit, by the exception of package moment: a write that may
// remove them from the range of an index was running or in doubt.
func (h *momentHistory) excused(read momentStep) (keys []string) {
	p := read.page
	if p == nil || !p.byIndex {
		return nil
	}
	for _, s := range h.steps {
		if s.expected != nil || s.called > read.returned || (s.outcome == succeeded && s.returned < read.called) {
			continue
		}
		for key, value := range s.written {
			mayLieBeyond := !p.counting && p.count == p.limit
			if !slices.Contains(p.keys, key) && !slices.Contains(keys, key) && (!p.matches(value) || mayLieBeyond) {
				keys = append(keys, key)
			}
		}
	}
	return keys
}

// showsWithout is shows, but the page may omit any of some keys.
func (p *momentPage) showsWithout(state Values, excused []string) bool {
	if len(excused) == 0 {
		return p.shows(state)
	}
	without := maps.Clone(state)
	delete(without, excused[0])
	return p.showsWithout(state, excused[1:]) || p.showsWithout(without, excused[1:])
}

func (h *momentHistory) serializable() bool {
	var checked []porcupine.Operation
	for _, s := range h.steps {
		returned := s.returned
		if s.outcome == inDoubt {
			returned = math.MaxInt64
		}
		checked = append(checked,
			porcupine.Operation{Input: s, Output: h.excused(s), Call: int64(s.called), Return: int64(returned)})
	}

	type state [jointKeys]string
	step := func(before, input, excused any) (bool, any) {
		s := input.(momentStep)
		next := before.(state)
		now := Values{}
		for i, name := range h.names {
			now[name] = next[i]
		}
		if s.page != nil {
			return s.page.showsWithout(now, excused.([]string)), next
		}
		if now.contains(s.expected) {
			for key, value := range s.written {
				next[slices.Index(h.names, key)] = value
			}
		}
		return now.contains(s.found), next
	}
	return porcupine.CheckOperations(porcupine.Model{Init: func() any { return state{} }, Step: step}, checked)
}
