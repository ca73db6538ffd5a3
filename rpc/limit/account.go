package limit

// A value counts as large above this size in bytes. A tenant's large values get a smaller share of the memory than its
// small values, so that there is always room for small values.
const Large = 64 << 10

// For values up to 64 KiB and for values being written, a tenant may hold smallFactor times the memory
// that is still free.
const smallFactor = 4

// Account counts the memory that one tenant holds for incoming requests and unsent responses. An Account is safe
// for concurrent use.
//
// A tenant may hold as much as is still free, which always leaves room for the next tenant: one tenant gets half of
// the memory, and two tenants get a third each. The rule is from Choudhury and Hahne, "Dynamic queue length
// thresholds for shared-memory packet switches", 1998.
type Account struct {
	limiter *Limiter
	tenant  *tenant
}

// Account returns the counter of a tenant's memory.
func (l *Limiter) Account(id string) Account { return Account{l, l.tenant(id, l.now())} }

// AccountOf returns the counter of memory for the tenant of an accepted operation.
func (l *Limiter) AccountOf(p Pass) Account { return Account{l, p.tenant} }

// HasRoom reports whether the tenant's memory share has room for this many more bytes.
// Any size fits if no tenant holds memory.
func (a Account) HasRoom(bytes int) bool { return bytes == 0 || a.MayGrow(0, bytes) }

// MayKeep reports whether the tenant has the memory for a value that was already read. After a Large value did not fit,
// the tenant may start only fewReads operations at once until there is room,
// because a read's size is unknown in advance.
func (a Account) MayKeep(bytes int) bool {
	room := a.HasRoom(bytes)
	if !room && bytes > Large {
		a.tenant.dropped.Store(int64(bytes))
	}
	return room
}

// fewReads is how many operations a tenant may have in flight while the values that it reads exceed its memory share.
const fewReads = 8

// wastesReads reports whether another read would probably be wasted,
// because recent values exceeded the tenant's memory.
func (a Account) wastesReads() bool {
	dropped := a.tenant.dropped.Load()
	if dropped == 0 {
		return false
	}
	if a.HasRoom(int(dropped) * fewReads) {
		a.tenant.dropped.Store(0)
		return false
	}
	return a.tenant.inFlight.Load() >= fewReads
}

// MayGrow reports whether the tenant has the memory for a value to grow. held is the value's size that is
// already counted, and the argument more is the growth.
func (a Account) MayGrow(held, more int) bool {
	all := a.limiter.waiting.Load()
	if all <= int64(held) {
		return true
	}
	free := a.limiter.opts.MaxBytes/2 - all
	own := a.tenant.waiting.Load()
	if held+more > Large {
		return own+int64(more) <= free
	}
	return fits(own, int64(more), free)
}

// fits reports whether a tenant may take more memory. In bytes, own is what the tenant holds, more is what the tenant
// asks for, and free is what no tenant holds.
func fits(own, more, free int64) bool { return more <= free && own+more <= smallFactor*free }

// Hold counts the given number of bytes as the tenant's memory, even without room. A negative number releases memory.
func (a Account) Hold(bytes int) {
	if bytes != 0 {
		a.tenant.waiting.Add(int64(bytes))
		a.limiter.waiting.Add(int64(bytes))
	}
}

// ErrNoMemory rejects a request that would take its tenant over the tenant's share of the memory for requests and
// unread responses (see Account).
var ErrNoMemory error = reject(ErrOverloaded, defaultRetry,
	"too many bytes of requests and unread responses are in memory")

// Reservation counts the values that one running request has fetched or computed. A Reservation never waits, so
// requests cannot deadlock. One Reservation at a time may exceed the tenant's share, so that a request on its own
// always runs, and competing requests do not all fail. A Reservation is not safe for concurrent use.
type Reservation struct {
	Account
	held      int
	overdrawn bool
}

// Grow raises the request's reserved memory to the given total, or fails with ErrNoMemory.
func (r *Reservation) Grow(bytes int) error {
	if bytes <= r.held {
		return nil
	}
	if bytes > Large && !r.overdrawn && !r.MayGrow(r.held, bytes-r.held) {
		r.overdrawn = r.limiter.overdrawn.CompareAndSwap(false, true)
		if !r.overdrawn {
			r.tenant.dropped.Store(int64(bytes))
			return ErrNoMemory
		}
	}
	r.Hold(bytes - r.held)
	r.held = bytes
	return nil
}

// Release frees the reservation. Further calls have no effect.
func (r *Reservation) Release() {
	r.Hold(-r.held)
	if r.overdrawn {
		r.limiter.overdrawn.Store(false)
	}
	r.held = 0
	r.overdrawn = false
}
