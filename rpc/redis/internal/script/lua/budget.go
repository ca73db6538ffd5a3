package lua

import (
	"fmt"
	"time"
)

// Budget is what a run may use.
type Budget struct {
	// Steps measure work. A step is about one node of the syntax tree.
	Steps int
	// Bytes count every allocation that can outlive its expression. Garbage is not refunded.
	Bytes int
	// Time ends a run whose steps are unusually slow. 0: no limit.
	Time time.Duration
}

// Fixed bounds.
const (
	MaxCallDepth = 5000
	MaxNesting   = 1000 // of the syntax tree
)

// Prices.
const (
	// BytesPerStep is how many bytes one step copies, hashes or compares.
	BytesPerStep = 64

	valueBytes  = 32  // a slot, and the number or string header that it may point to
	objectBytes = 96  // an empty table or a function
	entryBytes  = 128 // a key and its value in a table, with their part of the index
	levelBytes  = 512 // of the Go stack, for one level of the syntax tree
	tokenBytes  = 1024
	tokenSteps  = 100
	errorSteps  = 100

	// ration is how many steps pass between two looks at the clock.
	ration = 2048
)

// BoundError ends a run that wants more than its budget or a fixed bound permits.
type BoundError struct {
	Limit int
	Unit  string // such as "steps"
}

func (e *BoundError) Error() string {
	return fmt.Sprintf("the script exceeds its bound of %d %s", e.Limit, e.Unit)
}

// Account is a budget, and what runs have used of it.
type Account struct{ Limit, Used Budget }

// meter is the part of a Machine that counts. Its used steps include the fuel.
type meter struct {
	Account
	fuel  int // steps until the next check
	began time.Time
}

// Spend pays for steps.
func (m *meter) Spend(steps int) {
	if m.fuel -= steps; m.fuel < 0 {
		m.refuel()
	}
}

func (m *meter) refuel() {
	used := m.Used.Steps - m.fuel
	if used > m.Limit.Steps {
		Abort(&BoundError{m.Limit.Steps, "steps"})
	}
	m.CheckTime()
	m.fuel = min(ration, m.Limit.Steps-used)
	m.Used.Steps = used + m.fuel
}

// CheckTime ends the run if its time is up. Steps do that regularly; call it after work without a firm price.
func (m *meter) CheckTime() {
	if m.Limit.Time > 0 && m.total().Time > m.Limit.Time {
		Abort(&BoundError{int(m.Limit.Time.Milliseconds()), "milliseconds"})
	}
}

// total returns what has been used so far.
func (m *meter) total() Budget {
	return Budget{min(m.Used.Steps-m.fuel, m.Limit.Steps), m.Used.Bytes, m.Used.Time + time.Since(m.began)}
}

// Allocate pays for bytes of memory, and for filling them.
func (m *meter) Allocate(bytes int) {
	if bytes < 0 || bytes > m.Limit.Bytes-m.Used.Bytes {
		Abort(&BoundError{m.Limit.Bytes, "bytes of memory"})
	}
	m.Used.Bytes += bytes
	m.Spend(1 + bytes/BytesPerStep)
}

// grow returns s with space for n more elements of a size in bytes.
func grow[T any](m *meter, s []T, n, size int) []T {
	if n <= cap(s)-len(s) {
		return s
	}
	capacity := max(len(s)+n, 2*cap(s), 4)
	m.Allocate(capacity * size)
	return append(make([]T, 0, capacity), s...)
}

// Buffer builds a string, and pays for it as it grows.
type Buffer struct {
	meter *meter
	data  []byte
}

// NewBuffer returns an empty buffer.
func (m *meter) NewBuffer() *Buffer { return &Buffer{meter: m} }

// Add appends a string.
func (b *Buffer) Add(s string) {
	b.meter.Spend(1)
	b.data = append(grow(b.meter, b.data, len(s), 1), s...)
}

// AddByte appends bytes.
func (b *Buffer) AddByte(c ...byte) {
	b.meter.Spend(1)
	b.data = append(grow(b.meter, b.data, len(c), 1), c...)
}

// Len returns the number of bytes.
func (b *Buffer) Len() int { return len(b.data) }

// String returns the content.
func (b *Buffer) String() string {
	b.meter.Allocate(len(b.data))
	return string(b.data)
}
