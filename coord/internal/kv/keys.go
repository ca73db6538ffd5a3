package kv

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/keyname"
	"github.com/pairdb/coordinator/ring"
)

// Locks waits for the locks of transactions.
type Locks interface {
	// Settle replaces each locked or undecided version by the version that a client's read finds.
	// Values may be omitted if headOnly is set.
	Settle(ctx context.Context, tenant string, keys []coord.KeyVersion, headOnly bool) error
}

// Keys lists a page of a tenant's keys or leases, in the order that coord.KeysRequest.After describes. Deleted and
// expired keys are omitted. Keys may ask every node, and works as long as every majority of each key's replicas
// includes a node that responds. A key that is written or deleted at the same time may or may not be listed. A key that
// the responses leave undecided is read at quorum, so that no later request contradicts the page.
func (x *Executor) Keys(ctx context.Context, req coord.KeysRequest, locks Locks) (coord.KeysPage, error) {
	if err := x.cluster.InFlight.Begin(); err != nil {
		return coord.KeysPage{}, err
	}
	defer x.cluster.InFlight.End()
	for {
		v, tenant, err := x.cluster.Tenants.Await(ctx, req.Tenant, time.Time{})
		if err != nil {
			return coord.KeysPage{}, err
		}
		page, err := x.keys(ctx, v, tenant, req, locks)
		if acceptsAnyOrder(&req) && errors.Is(err, coord.ErrIndexIncomplete) {
			byToken := req
			byToken.After = new(coord.Cursor)
			page, err = x.keys(ctx, v, tenant, byToken, locks)
		}
		stale, ok := errors.AsType[*coord.StaleRingError](err)
		if !ok {
			return page, err
		}
		if err := x.cluster.LearnRing(ctx, stale.Epoch); err != nil {
			return coord.KeysPage{}, err
		}
	}
}

func acceptsAnyOrder(req *coord.KeysRequest) bool { return req.After == nil && !req.Ranged() }

var errNoIndex = fmt.Errorf(
	"%w: after, delimiter, start, end and reverse need cluster version %d; "+
		"an operator must run: coordinator upgrade finish",
	coord.ErrUpgradeUnfinished, coord.ClusterVersion2)

// Only the responses of several nodes together show that a key is deleted or expired, so the coordinator skips such
// keys, not the nodes. A page that is not full continues with further scans, until maxVisited names were visited or
// skipTime has passed since the first scan. That scan does not count, because it may wait longer for a silent node.
const (
	maxVisited  = 10_000
	skipTime    = 250 * time.Millisecond
	maxSkipScan = 4096 // maxSkipScan limits each extra scan that refills a page of keys after deleted keys were left out.
)

// keys lists a page with one view of the ring and tenant. The error is a *coord.StaleRingError if a node knows a
// newer ring.
func (x *Executor) keys(
	ctx context.Context, v *cluster.View, tenant *coord.Tenant, req coord.KeysRequest, locks Locks,
) (coord.KeysPage, error) {
	l := listing{KeysRequest: req, view: v, tenant: tenant, room: min(max(req.Limit, 1), coord.MaxScanPage)}
	mostVisited := min(cmp.Or(req.MaxVisited, maxVisited), maxVisited)
	l.room = min(l.room, mostVisited)
	l.folders = newFolders(&req)
	scan, members := l.firstScan(), x.cluster.ScanForClient(v, tenant)
	members.CanFallBack, l.page.Ordered = acceptsAnyOrder(&req), scan.Order != coord.ByToken
	if l.page.Ordered && v.Topology.ClusterVersion() < coord.ClusterVersion2 {
		if members.CanFallBack {
			return coord.KeysPage{}, coord.ErrIndexIncomplete
		}
		// Another coordinator may just have finished the upgrade. The nodes then reject the epoch of this empty scan.
		_, err := members.Page(ctx, coord.ScanRequest{Epoch: scan.Epoch, Keyspace: scan.Keyspace, Limit: 1})
		return coord.KeysPage{}, cmp.Or(err, errNoIndex)
	}
	if !req.Leases && req.End == req.Prefix+"\x01" { // No key contains NUL, so only the prefix itself is in the range.
		members.OnlyReplicasOf(tenant, req.Prefix)
	}
	var began time.Time
	for first := true; ; first = false {
		responses, err := members.Page(ctx, l.folders.narrow(scan))
		found, next := cluster.MergeInOrder(scan.Order, responses)
		now := x.cluster.Clock.Wall()
		found = l.folders.thin(found, func(key *cluster.FoundKey) bool {
			return l.selects(key) && key.Newest.Live(now) && !l.undecided(key)
		})
		unsettled, end := l.unsettled(found, now)
		if end < len(found) {
			found, next = found[:end], &found[end-1].Position
		}
		if err == nil {
			err = l.settle(ctx, unsettled, locks)
		}
		if first {
			began = time.Now()
		}
		if err != nil && (first || time.Since(began) <= skipTime) {
			return coord.KeysPage{}, err
		} else if err != nil {
			break // An extra scan has failed and the time is up, so the keys listed so far are returned as a smaller page.
		}
		skipped := l.skipped
		scan.After = l.add(found, next, scan.Order, responses, now)
		// A scan by token also stops early at the keys of other tenants, whose number nothing bounds.
		stalled := !l.page.Ordered && l.skipped == skipped
		if scan.After == nil || l.room == 0 || stalled || members.Visited() >= mostVisited ||
			l.bytes >= maxListedBytes/2 || time.Since(began) > skipTime {
			break
		}
		// Skipped keys, such as deleted ones, left room. The next scan asks for twice the keys expected to fill the page.
		listed := len(l.page.Keys) + len(l.page.Leases) + len(l.page.Prefixes)
		scan.Limit = min(2*l.room*(1+l.skipped/(listed+1)), maxSkipScan)
		if req.MaxVisited != 0 {
			scan.MaxVisited = req.MaxVisited - members.Visited()
		}
	}
	if scan.After != nil {
		l.page.Next = &coord.Cursor{Order: scan.Order, Position: *outsideKeyspace(tenant, scan.After)}
		l.page.Next.PastFolder = l.folders.inListed(scan.After.Key)
	}
	return l.page, nil
}

// firstScan returns the scan with which the page begins.
func (l *listing) firstScan() coord.ScanRequest {
	scan := coord.ScanRequest{
		Epoch: l.view.Topology.Epoch, Span: ring.Everything(), Keyspace: l.tenant.Keyspace,
		Prefix: l.Prefix, Limit: l.room, MaxVisited: l.MaxVisited,
		Order: coord.ByName, Start: l.Start, End: l.End,
	}
	if l.Reverse {
		scan.Order = coord.ByNameReversed
	}
	if l.After != nil {
		scan.Order, scan.After = l.After.Order, insideKeyspace(l.tenant, &l.After.Position)
	}
	scan.Brief = scan.Order != coord.ByToken && !l.Leases
	if l.Values {
		scan.ValueBytes = maxListedBytes / 2
	}
	switch {
	case l.Leases:
		scan.Prefix, scan.Start = coord.LeaseKey(l.Prefix), coord.LeaseKey(l.Start)
		if l.End != "" {
			scan.End = coord.LeaseKey(l.End)
		}
	case l.Database == 0:
		scan.Skip = append(coord.InternalPrefixes(), keyname.OtherDatabases)
	default:
		scan.Skip = coord.InternalPrefixes()
	}
	return scan
}

// selects reports whether the key is of the kind, and in the database, that the request lists.
func (l *listing) selects(key *cluster.FoundKey) bool {
	inDatabase := l.Database == coord.AllDatabases || l.Database == keyname.Database(key.Key)
	return inDatabase && coord.IsInternalKey(key.Key) == l.Leases
}

// undecided reports whether the key's newest version is locked, or may belong to a write that never takes effect.
func (l *listing) undecided(key *cluster.FoundKey) bool {
	return key.Newest.Lock != nil || !l.committed(key)
}

// committed is key.Committed, but needs no search of the ring if any majority will do.
func (l *listing) committed(key *cluster.FoundKey) bool {
	rf := l.tenant.ReplicationFactor
	return l.view.FullyReplicated(rf) && len(key.Holders) >= coord.Majority(rf) || key.Committed(l.view, l.tenant)
}

// needsRead reports whether the key must be read at quorum before the page lists or omits the key.
func (l *listing) needsRead(key *cluster.FoundKey, now time.Time) bool {
	if l.undecided(key) {
		return !l.Undecided
	}
	// A scan does not show an unfinished update that extends the lifetime (see "Expiry" in package protocol).
	return key.Newest.Expired(now) && !key.Newest.Stripped
}

// maxUnsettled limits the quorum reads that follow one scan.
const maxUnsettled = 512

// unsettled returns the keys in found[:end] that need a quorum read. The keys from end on are left to a later scan,
// because they would need too many reads, or probably do not fit into the page.
func (l *listing) unsettled(found []cluster.FoundKey, now time.Time) (keys []*cluster.FoundKey, end int) {
	live := 0
	for i := range found {
		key := &found[i]
		if !l.selects(key) {
			continue
		}
		if l.needsRead(key, now) {
			if len(keys) == maxUnsettled || live > l.room {
				return keys, i
			}
			keys = append(keys, key)
		}
		if key.Newest.Live(now) {
			live++
		}
	}
	return keys, len(found)
}

// settle gives each key the version that a quorum read finds. Only a lease keeps a value.
func (l *listing) settle(ctx context.Context, keys []*cluster.FoundKey, locks Locks) error {
	read := make([]coord.KeyVersion, len(keys))
	for i, key := range keys {
		read[i] = coord.KeyVersion{Key: key.Key, Undecided: true}
	}
	if err := locks.Settle(ctx, l.tenant.ID, read, !l.Leases); err != nil {
		return err
	}
	for i, key := range keys {
		key.Sized = key.Sized && key.Newest.Lock == nil && key.Newest.Compare(&read[i].Version.Head) == 0
		key.Newest, key.Value, key.Valued = read[i].Version.Head, read[i].Version.Value, l.Leases
	}
	return nil
}

// listing is a page of keys or leases that is being filled.
type listing struct {
	coord.KeysRequest
	view   *cluster.View
	tenant *coord.Tenant

	page    coord.KeysPage
	folders folders
	room    int // room is how many more entries fit into the page.
	skipped int // skipped counts the scanned keys that were not listed, such as deleted keys.
	bytes   int // bytes is the size of the listed values.
}

// maxListedBytes limits the values in a page of keys. Nodes are asked for half as much, as they may send double.
const maxListedBytes = 512 << 10

// add adds the live entries of a scan, as far as there is room. The result is the position after which the listing
// continues, or nil at the end of the listing.
func (l *listing) add(
	found []cluster.FoundKey, next *coord.Position, order coord.Order, responses []cluster.ScanResponse, now time.Time,
) *coord.Position {
	for i := range found {
		key := &found[i]
		var lease *coord.LeaseState
		listed := l.selects(key) && (key.Newest.Live(now) || l.Undecided && l.undecided(key))
		if listed && l.Leases {
			lease = leaseOf(key, order, responses)
			listed = lease != nil && lease.Left > 0
		}
		folder := l.folders.of(key.Key)
		switch {
		case l.folders.inListed(key.Key):
			continue
		case !listed && key.EndsFolder:
			l.skipped++
			l.folders.misled = true
			return &key.Position
		case !listed:
			l.skipped++
			continue
		case l.room == 0:
			return &found[i-1].Position
		case folder != "":
			l.folders.listed = folder
			l.page.Prefixes = append(l.page.Prefixes, folder)
		case l.Leases:
			l.page.Leases = append(l.page.Leases, coord.HeldLease{Name: coord.LeaseName(key.Key), LeaseState: *lease})
		default:
			l.addKey(key)
		}
		l.room--
	}
	return next
}

func (l *listing) addKey(key *cluster.FoundKey) {
	if key.Valued && l.bytes < maxListedBytes && l.committed(key) {
		l.bytes += len(key.Value)
		l.page.Values = append(l.page.Values, coord.ListedValue{
			Index: len(l.page.Keys), Value: key.Value, Expires: key.Newest.Expires,
		})
	}
	l.page.Keys, l.page.Types = append(l.page.Keys, key.Key), append(l.page.Types, key.Newest.Type)
	l.page.Expiring = append(l.page.Expiring, key.Newest.Expires != 0)
	if l.Metadata {
		m := coord.KeyMetadata{Change: key.Newest.Change(), Size: coord.UnknownSize, Expires: key.Newest.Expires}
		if key.Sized {
			m.Size = int(key.Size)
		}
		l.page.Metadata = append(l.page.Metadata, m)
	}
}

// leaseOf returns the state of the newest version of a lease, with the shortest remaining time that any replica reports,
// because one replica is enough to end a lease. The result is nil if no replica can read the lease.
func leaseOf(key *cluster.FoundKey, order coord.Order, responses []cluster.ScanResponse) (lease *coord.LeaseState) {
	for i := range responses {
		items := responses[i].Page.Items
		at, ok := slices.BinarySearchFunc(items, key.Position, func(item coord.ScanItem, p coord.Position) int {
			return order.Compare(item.Position, p)
		})
		if !ok || items[at].Head.Compare(&key.Newest) != 0 {
			continue
		}
		if seen := items[at].Lease; seen != nil && (lease == nil || seen.Left < lease.Left) {
			lease = seen
		}
	}
	if lease == nil && key.Valued { // The read in settle has found a version that is newer than the scan.
		lease, _ = coord.ReadLease(&coord.Version{Head: key.Newest, Value: key.Value}, 0)
	}
	return lease
}

// behindTenant, appended to a tenant's id or keyspace, gives a string that sorts after that name and before all higher
// names: no id contains this character, and keyspaces contain only higher characters.
const behindTenant = "\x00"

// insideKeyspace converts a position among a tenant's keys to the replicas' form, which contains the keyspace.
func insideKeyspace(t *coord.Tenant, p *coord.Position) *coord.Position {
	switch {
	case p.Keyspace < t.ID:
		return p
	case p.Keyspace == t.ID:
		return &coord.Position{Token: p.Token, Keyspace: t.Keyspace, Key: p.Key}
	}
	return &coord.Position{Token: p.Token, Keyspace: t.Keyspace + behindTenant}
}

// outsideKeyspace converts a replica's position to a position that the tenant may see. If the position is not at a key
// of this tenant, the result only tells whether the position is before or after the tenant's keys. Such a key may
// belong to a deleted tenant with the same id.
func outsideKeyspace(t *coord.Tenant, p *coord.Position) *coord.Position {
	switch {
	case p.Keyspace == t.Keyspace:
		return &coord.Position{Token: p.Token, Keyspace: t.ID, Key: p.Key}
	case p.Keyspace < t.Keyspace:
		return &coord.Position{Token: p.Token}
	}
	return &coord.Position{Token: p.Token, Keyspace: t.ID + behindTenant}
}
