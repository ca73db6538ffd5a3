package query

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"hash/fnv"
	"slices"
	"strconv"
	"strings"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/term"
)

// parse checks the request.
func (q *query) parse() (err error) {
	q.format = q.Cluster.View().Topology.TermFormat
	q.filter, err = term.ParseFilter(q.Where, q.format)
	if err = cmp.Or(err, q.parseOrder(), term.CheckGroups(q.GroupBy)); err != nil {
		return err
	}
	if err := term.CheckMeasures(q.GroupBy, q.Sum, q.Min, q.Max); err != nil {
		return err
	}
	q.plain = slices.Concat(q.OrderBy, q.GroupBy, q.Sum, q.Min, q.Max)
	if q.aggregates() && !q.Count {
		return fmt.Errorf("%w: count_by, sum, min or max is set, want count too", coord.ErrInvalidRequest)
	}
	if err := q.checkPage(); err != nil {
		return err
	}
	if !q.Scan && q.Candidates == nil && strings.Contains("/"+q.Prefix+"/", "/*/") {
		// An index would serve the keys that really have a "*", and so seem to say that nothing matches.
		return fmt.Errorf("%w: the prefix has a *, which only an index's definition may have; "+
			"want one such as order/ or user/7/order/", coord.ErrInvalidRequest)
	}

	q.Candidates = slices.Clone(q.Candidates)
	slices.Sort(q.Candidates)
	q.Candidates = slices.Compact(q.Candidates)
	q.hash = q.fingerprint()
	if q.AfterKey != "" {
		q.After = &coord.QueryCursor{Query: q.hash, Name: q.AfterKey}
	}
	if q.After != nil && q.After.Query != q.hash {
		return fmt.Errorf("%w: the page token is from another query, "+
			"want the same tenant, prefix, where, order_by, reverse, keys and scan", coord.ErrInvalidRequest)
	}
	return nil
}

// checkPage checks which part of the result the request asks for.
func (q *query) checkPage() error {
	inLoop := q.After != nil && q.After.Name == ""
	switch {
	case q.Limit == 0 && !q.Count:
		return fmt.Errorf("%w: the limit is 0, want a positive number", coord.ErrInvalidRequest)
	case q.Count && (q.Offset > 0 || q.Loop || inLoop):
		return fmt.Errorf("%w: a count has an offset, or is part of a loop, want neither", coord.ErrInvalidRequest)
	case q.Offset > 0 && !q.ordered() && !q.Scan && q.Candidates == nil:
		return fmt.Errorf("%w: the query has an offset but no order, want order_by or scan", coord.ErrInvalidRequest)
	case q.Offset > 0 && q.After != nil && !q.Loop:
		return fmt.Errorf("%w: the query has an offset and a page token, want only one: "+
			"a token is past the offset already", coord.ErrInvalidRequest)
	case q.CountUpTo > 0 && q.Count:
		return fmt.Errorf("%w: count and count_up_to are both set, want only one", coord.ErrInvalidRequest)
	case q.CountUpTo > 0 && q.After != nil && !q.Loop:
		return fmt.Errorf("%w: the query has count_up_to and a page token, want only one: "+
			"take the total from the first page", coord.ErrInvalidRequest)
	case (q.ByKey && len(q.OrderBy) > 0) || (q.AfterKey != "" && !q.ByKey):
		return coord.Invariant("a query has two orders, or continues after a key in another order")
	case q.Offset > maxMatches:
		return fmt.Errorf("%w: the offset is %d, want at most %d, or a page token",
			coord.ErrInvalidRequest, q.Offset, maxMatches)
	}
	return nil
}

// fingerprint hashes what selects and orders the keys, however the conditions were spelled. It only catches mistakes:
// no cursor leads outside of its request's prefix.
func (q *query) fingerprint() uint64 {
	text := make([]byte, 0, 256)
	add := func(parts ...string) {
		for _, part := range parts {
			text = append(binary.AppendUvarint(text, uint64(len(part))), part...)
		}
	}
	add(q.Tenant, q.Prefix, strconv.FormatBool(q.Reverse), strconv.FormatBool(q.Scan))
	add(q.OrderBy...)
	if q.inverted != nil || q.ByKey || q.Candidates != nil {
		// Other queries keep the hash by which the coordinators of the previous release know their tokens.
		add(fmt.Sprint(q.inverted, q.ByKey, len(q.Candidates)))
		add(q.Candidates...)
	}
	text = q.filter.AppendCanonical(text)
	hash := fnv.New64a()
	_, _ = hash.Write(text) // A hash never fails.
	return hash.Sum64()
}

// nameKeys makes a request with Candidates a scan of those.
func (q *query) nameKeys() error {
	if q.Candidates == nil {
		return nil
	}
	outside := func(key string) bool { return !strings.HasPrefix(key, q.Prefix) }
	if at := slices.IndexFunc(q.Candidates, outside); at >= 0 {
		return fmt.Errorf("%w: keys has %q, want whole keys that begin with the prefix %q",
			coord.ErrInvalidRequest, q.Candidates[at], q.Prefix)
	}
	q.names.Keys = q.Candidates
	q.Scan = true
	return nil
}
