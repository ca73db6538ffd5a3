package coord

import (
	"context"
	"fmt"
	"time"
)

// The CPU work of an UpdateFunc or TransactionFunc is measured in the bytes of the arguments and values it handles.
const (
	// CheapBytes is how many bytes an UpdateFunc or TransactionFunc may process without queuing for a core (Scheduler).
	CheapBytes = 16 << 10
	// One run of a TransactionFunc may process MaxWorkBytes and, as some work is slow per byte, take MaxWorkTime.
	MaxWorkBytes = 1 << 30
	MaxWorkTime  = 2 * time.Second
)

// Scheduler shares the cores among the costly work of tenants. A Scheduler is safe for concurrent use.
type Scheduler interface {
	// Compute waits until the tenant gets a CPU slot, which is the right to use one core, and calls work. held is a
	// number of bytes, which counts as the tenant's memory meanwhile. After an error, work has not run.
	Compute(ctx context.Context, tenant string, deadline time.Time, held int, work func()) error
}

// Budget limits the bytes and the time that one run of a TransactionFunc may use. Once Spend has failed, every later
// Spend fails too. A nil Budget permits everything.
type Budget struct {
	Deadline time.Time
	// AwaitCPUSlot waits for the right to use a core.
	// Spend calls it once, when the TransactionFunc's work exceeds CheapBytes.
	AwaitCPUSlot func() error
	// Reread sums up the bytes of SpendAgain, such as the values that Draft.Get has returned more than once.
	Reread int

	spent int
	began time.Time // began is when the TransactionFunc got its CPU slot, or zero before that.
	err   error
}

// Spend counts bytes that a TransactionFunc is about to process, and fails if the function must end instead.
func (b *Budget) Spend(bytes int) error {
	if b == nil {
		return nil
	}
	b.spent += bytes
	switch {
	case b.err != nil, b.spent <= CheapBytes:
	case b.spent > MaxWorkBytes:
		b.err = fmt.Errorf("%w: want at most %d bytes of values that its steps read and write in turn",
			ErrTransactionLimit, MaxWorkBytes)
	case b.began.IsZero():
		b.err = b.AwaitCPUSlot()
		b.began = time.Now()
	case time.Until(b.Deadline) <= 0:
		b.err = ErrDeadlineExceeded
	case time.Since(b.began) > MaxWorkTime:
		b.err = fmt.Errorf("%w: want steps that compute for at most %v", ErrTransactionLimit, MaxWorkTime)
	}
	return b.err
}

// SpendAgain is Spend for bytes that the function has processed before. The engine charges the tenant only for the
// first reading of a value, so these bytes also count in Reread.
func (b *Budget) SpendAgain(bytes int) error {
	if b != nil {
		b.Reread += bytes
	}
	return b.Spend(bytes)
}
