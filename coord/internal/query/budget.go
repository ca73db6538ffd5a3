package query

import (
	"cmp"
	"context"

	"github.com/pairdb/coordinator/coord"
)

// These limits apply to the page of any tenant.
const (
	maxNames        = 1024 * coord.NamesPerOperation
	maxFetchedBytes = 16 << 20
)

// budget is the work that one page may cause. Entries, opaque keys, reads, values and failed attempts all spend it.
//
// A page renews its budget at the pace of the tenant's rates. If those cannot pay in time, it ends with a cursor.
type budget struct {
	size   coord.Work
	spent  coord.Work // spent begins anew with each renewal.
	cost   coord.QueryCost
	meter  coord.Meter
	memory coord.Reservation
	waited bool // waited is set once the tenant's rates have held the page back.
}

func newBudget(m coord.Meter) *budget {
	size := m.Budget()
	size.Names = min(cmp.Or(size.Names, maxNames), maxNames)
	size.Bytes = min(cmp.Or(size.Bytes, maxFetchedBytes), maxFetchedBytes)
	return &budget{size: size, meter: m, memory: coord.Reservation{Meter: m}}
}

// PayWalk implements reading.Payer.
func (b *budget) PayWalk(w coord.Work, reads int) {
	b.read(reads)
	b.visitInVain(w.Names)
	b.receive(w.Bytes)
}

// PayReads implements reading.Payer.
func (b *budget) PayReads(ctx context.Context, keys int, mayWait bool) error {
	if mayWait {
		if err := b.renew(ctx, keys); err != nil {
			return err
		}
	}
	b.read(keys)
	return nil
}

// visit spends the names that a scan has visited. The scan has charged for them.
func (b *budget) visit(names int) {
	b.cost.Visited += names
	b.spent.Names += names
}

// visitInVain spends the names of a response that has served no scan, such as a check.
func (b *budget) visitInVain(names int) {
	b.visit(names)
	b.meter.Spend(coord.Work{Names: names})
}

// read spends some quorum reads.
func (b *budget) read(keys int) {
	b.cost.Reads += keys
	b.spent.Names += keys * coord.NamesPerOperation
	b.meter.Spend(coord.Operations(keys))
}

// receive spends the bytes of names, entries or values that have come with a scan.
func (b *budget) receive(bytes int) {
	b.fetch(bytes)
	b.meter.Spend(coord.Work{Bytes: bytes})
}

// fetch spends the bytes of values that reads have returned. The reads have charged for them.
func (b *budget) fetch(bytes int) {
	b.cost.Bytes += bytes
	b.spent.Bytes += bytes
}

// reserve counts a total of bytes as the tenant's memory until the page ends.
func (b *budget) reserve(bytes int) error { return b.memory.Grow(bytes) }

func (b *budget) namesLeft() int { return b.size.Names - b.spent.Names }

func (b *budget) bytesLeft() int { return b.size.Bytes - b.spent.Bytes }

func (b *budget) readsLeft() int { return b.namesLeft() / coord.NamesPerOperation }

func (b *budget) usedUp() bool { return b.namesLeft() <= 0 || b.bytesLeft() <= 0 }

// renew waits until the tenant has paid, and fills the budget again, unless half of it is left anyway. It fails if the
// tenant cannot afford some further reads in time.
func (b *budget) renew(ctx context.Context, reads int) error {
	halfLeft := 2*b.namesLeft() >= b.size.Names && 2*b.bytesLeft() >= b.size.Bytes
	if halfLeft && reads <= b.readsLeft() {
		return nil
	}
	b.spent = coord.Work{}
	b.waited = b.waited || b.meter.Delay(coord.Work{Names: 1, Bytes: 1}) > 0
	return b.meter.Pace(ctx, coord.Operations(reads))
}

// Until a page has seen some entries, it assumes that each has this size, and that a third of them need a read if
// their values are needed. The next page would visit the entries again that this one cannot afford to decide.
const (
	assumedEntryBytes = 256
	assumedEntryNames = coord.NamesPerOperation / 3
)

// affordableEntries returns how many more entries or names the page can probably visit and decide.
func (b *budget) affordableEntries(needsValues bool) int {
	each := coord.Work{Names: 1, Bytes: assumedEntryBytes}
	switch seen := b.cost.Visited; {
	case seen > 0:
		each = coord.Work{Names: 1 + b.cost.Reads*coord.NamesPerOperation/seen, Bytes: max(b.cost.Bytes/seen, 1)}
	case needsValues:
		each.Names = assumedEntryNames
	}
	return min(b.namesLeft()/each.Names, b.bytesLeft()/each.Bytes)
}
