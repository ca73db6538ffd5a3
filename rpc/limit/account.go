package limit

// Large is the size in bytes above which a value gets a smaller share of the memory, so that a
// tenant's large values leave room for its small ones.
const Large = 64 << 10

// smallFactor is how many times the free memory a tenant may hold, for small values and for those that
// are being written.
const smallFactor = 4

// Account is the memory that one tenant holds for requests that are being received, and for
// responses that wait to be sent. It is safe for concurrent use.
//
// A tenant may hold as much as is still free, so it always leaves room for the next one: alone it
// gets half of the memory, and two get a third each. These are the dynamic thresholds of Choudhury
// and Hahne, "Dynamic queue length thresholds for shared-memory packet switches", 1998.
type Account struct {
	limiter *Limiter
	tenant  *tenant
}

// Account returns the account of a tenant.
func (l *Limiter) Account(id string) Account { return Account{l, l.tenant(id, l.now())} }

// AccountOf returns the account of the tenant of an operation that was accepted.
func (l *Limiter) AccountOf(p Pass) Account { return Account{l, p.tenant} }

// HasRoom reports whether the tenant may hold another value of this size. If nothing else is in
// memory, it always may.
func (a Account) HasRoom(bytes int) bool { return bytes == 0 || a.MayGrow(0, bytes) }

// MayKeep is HasRoom for a value that an operation has read. The size of a value is unknown before
// that. So until there is room for a Large one that was dropped, the tenant may start only a few reads.
func (a Account) MayKeep(bytes int) bool {
	room := a.HasRoom(bytes)
	if !room && bytes > Large {
		a.tenant.dropped.Store(int64(bytes))
	}
	return room
}

// fewReads is how many operations a tenant may have in flight while its values are dropped.
const fewReads = 8

// wastesReads reports whether another read would probably be dropped, too; see MayKeep.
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

// MayGrow is HasRoom for more bytes of a value of which a part is held already.
func (a Account) MayGrow(held, more int) bool {
	all := a.limiter.waiting.Load()
	if all <= int64(held) {
		return true
	}
	free, own := a.limiter.opts.MaxBytes/2-all, a.tenant.waiting.Load()
	if held+more > Large {
		return own+int64(more) <= free
	}
	return fits(own, int64(more), free)
}

// fits reports whether a tenant that holds own bytes may take more of those that are free.
func fits(own, more, free int64) bool { return more <= free && own+more <= smallFactor*free }

// Hold counts bytes, whether or not there is room. A negative number counts them out again.
func (a Account) Hold(bytes int) {
	if bytes != 0 {
		a.tenant.waiting.Add(int64(bytes))
		a.limiter.waiting.Add(int64(bytes))
	}
}
