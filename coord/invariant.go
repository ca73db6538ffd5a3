package coord

import (
	"errors"
	"fmt"
)

// ErrInvariant means that a process has reached a state that its own rules exclude. The cause is a bug, or faulty
// memory. The request fails, so that the state is neither stored nor reported to a client.
var ErrInvariant = errors.New("an invariant is violated")

// Invariant returns an error that wraps ErrInvariant. The message names the rule and the values that break it,
// but never a stored value.
func Invariant(format string, args ...any) error {
	return fmt.Errorf("%w: %w", ErrInvariant, fmt.Errorf(format, args...))
}

// InvariantWork is the kind of work under which Events.Background receives each violation. It is reported where it is
// found, because a quorum or a retry may hide the error.
const InvariantWork = "check an invariant"
