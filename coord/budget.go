package coord

import (
	"context"
	"fmt"
	"time"
)

// The work of a client's function is measured in the bytes of the arguments and values that the function handles.
const (
	// CheapBytes is the work that a function may do without waiting for a turn (see Scheduler).
	CheapBytes = 16 << 10
	// MaxWorkBytes and MaxWorkTime limit one run of a TransactionFunc. The time covers work that bytes underrate.
	MaxWorkBytes = 1 << 30
	MaxWorkTime  = 2 * time.Second
)

// Scheduler shares the cores among the costly work of tenants. A Scheduler is safe for concurrent use.
type Scheduler interface {
	// Compute waits for the tenant's turn, and calls work. Meanwhile, held bytes count as the tenant's memory.
	// After an error, work has not run.
	Compute(ctx context.Context, tenant string, deadline time.Time, held int, work func()) error
}

// Budget limits one run of a TransactionFunc. The first error is final. A nil Budget permits everything.
type Budget struct {
	Deadline time.Time
	// AwaitTurn is called once, before the work exceeds CheapBytes.
	AwaitTurn func() error
	// Reread sums up the sizes of the values that steps have read after an earlier step had read the same key.
	Reread int

	spent int
	began time.Time // began is when the turn began.
	err   error
}

// Spend counts work that is about to be done, and fails if the function must end instead.
func (b *Budget) Spend(bytes int) error {
	if b == nil {
		return nil
	}
	switch b.spent += bytes; {
	case b.err != nil, b.spent <= CheapBytes:
	case b.spent > MaxWorkBytes:
		b.err = fmt.Errorf("%w: want at most %d bytes of values that its steps read and write in turn", ErrTransactionLimit, MaxWorkBytes)
	case b.began.IsZero():
		b.err = b.AwaitTurn()
		b.began = time.Now()
	case time.Until(b.Deadline) <= 0:
		b.err = ErrDeadlineExceeded
	case time.Since(b.began) > MaxWorkTime:
		b.err = fmt.Errorf("%w: want steps that compute for at most %v", ErrTransactionLimit, MaxWorkTime)
	}
	return b.err
}
