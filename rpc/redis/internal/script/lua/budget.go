package lua

import (
	"fmt"
	"time"
)

// Budget is what a run may use.
type Budget struct {
	// Steps measure work. A step is about one node of the syntax tree.
	Steps int
	// Bytes count every allocation that can outlive an expression. Garbage is not refunded.
	Bytes int
	// Time ends a run whose steps are unusually slow. 0 means no limit.
	Time time.Duration
}

// These bounds apply regardless of the budget.
const (
	MaxCallDepth = 5000
	MaxNesting   = 1000 // MaxNesting limits the depth of the syntax tree.
)

// These constants are the prices that a run pays from the budget.
const (
	// BytesPerStep is how many bytes one step copies, hashes or compares.
	BytesPerStep = 64

	valueBytes  = 32  // A value needs a slot, and may point to a number or a string header.
	objectBytes = 96  // An object is an empty table or a function.
	entryBytes  = 128 // An entry is a key and a value in a table, with a share of the index.
	levelBytes  = 512 // One level of the syntax tree needs this much of the Go stack.
	tokenBytes  = 1024
	tokenSteps  = 100
	errorSteps  = 100

	// ration is how many steps pass between two checks of the clock.
	ration = 2048
)

// BoundError ends a run that exceeds the budget or a fixed bound.
type BoundError struct {
	Limit int
	Unit  string // Unit is what Limit counts, such as "steps".
}

func (e *BoundError) Error() string {
	return fmt.Sprintf("the script exceeds its bound of %d %s", e.Limit, e.Unit)
}

// Account is a budget, and the amount that runs have used so far.
type Account struct{ Limit, Used Budget }

// meter charges a Machine's work to an Account. Used.Steps includes the fuel, which is paid in advance.
type meter struct {
	Account
	fuel  int // fuel is the number of steps until the next check of the limits.
	began time.Time
}

// Spend charges steps to the budget, and aborts the run if the budget is used up.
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

// CheckTime ends the run if the time is up. Spend checks regularly; call CheckTime after work without a firm price.
func (m *meter) CheckTime() {
	if m.Limit.Time > 0 && m.total().Time > m.Limit.Time {
		Abort(&BoundError{int(m.Limit.Time.Milliseconds()), "milliseconds"})
	}
}

// total returns what has been used so far.
func (m *meter) total() Budget {
	return Budget{min(m.Used.Steps-m.fuel, m.Limit.Steps), m.Used.Bytes, m.Used.Time + time.Since(m.began)}
}

// Allocate charges bytes of memory to the budget, and the steps for filling the memory.
func (m *meter) Allocate(bytes int) {
	if bytes < 0 || bytes > m.Limit.Bytes-m.Used.Bytes {
		Abort(&BoundError{m.Limit.Bytes, "bytes of memory"})
	}
	m.Used.Bytes += bytes
	m.Spend(1 + bytes/BytesPerStep)
}

// grow returns s with space for n more elements of size bytes each, and charges m for a new array.
func grow[T any](m *meter, s []T, n, size int) []T {
	if n <= cap(s)-len(s) {
		return s
	}
	capacity := max(len(s)+n, 2*cap(s), 4)
	m.Allocate(capacity * size)
	return append(make([]T, 0, capacity), s...)
}

// Buffer builds a string, and charges the run's budget for the growth.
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
