package coord

import "errors"

// Plain writes that arrive together share their calls: CallHeadKeys and CallApplyKeys. Such a gathered call only saves
// messages. A replica serves it as one CallHead or CallApply for each key, so keys may come in any order, and twice.
// Nothing is atomic. Package protocol has the coordinator's side (type Gathering).

const (
	// MinGatheredWrites is the number of writes from which it pays to share calls.
	MinGatheredWrites = 8
	// MaxGatheredWrites limits the keys of a gathered call.
	MaxGatheredWrites = 512
	// MaxGatheredBytes is the size of names and values from which a gathered call gets no further key.
	MaxGatheredBytes = 256 << 10
)

// IsGathered reports whether k is CallHeadKeys or CallApplyKeys.
func (k CallKind) IsGathered() bool { return k == CallHeadKeys || k == CallApplyKeys }

// Part returns the call for key i of a gathered call, without a Caller.
func (c *Call) Part(i int) Call {
	key := &c.Round.Keys[i]
	kind := CallHead
	if c.Kind == CallApplyKeys {
		kind = CallApply
	}
	return Call{
		Kind: kind, Intent: c.Intent, Keyspace: c.Keyspace, Key: key.Key, Token: key.Token, Version: key.Version,
		Epoch: c.Epoch, Deadline: c.Deadline, Owned: c.Owned,
		Incarnation: c.Incarnation, NodeClock: c.NodeClock, Generation: c.Generation,
	}
}

// Join sets the response of a gathered call from its finished parts, or returns the call's error.
func (c *Call) Join(parts []Call) error {
	rejected := 0
	for rejected < len(parts) && errors.Is(parts[rejected].Err, ErrReplicaRejected) {
		rejected++
	}
	if rejected == len(parts) {
		return parts[0].Err // The call has had no effect.
	}

	if c.Kind == CallHeadKeys {
		c.Reports = make([]KeyReport, len(parts))
	}
	for i := range parts {
		switch part := &parts[i]; {
		case !part.wasUneventful():
			c.Declined = append(c.Declined, i)
		case c.Kind == CallHeadKeys:
			c.Reports[i] = KeyReport{Held: part.Held, LowWaterMark: part.LowWaterMark}
		}
	}
	return nil
}

// wasUneventful reports whether the response to a gathered call can say all that a write must know of a finished part.
func (c *Call) wasUneventful() bool {
	switch {
	case c.Err != nil:
		return false
	case c.Kind == CallApply:
		// A higher version counts as an acknowledgement, but the write must report a conflict with a concurrent one.
		order := c.Held.Compare(&c.Version.Head)
		return order == 0 || (order > 0 && c.Held.Clock.Compare(c.Version.Clock) != Concurrent)
	}
	return c.Promise == NoPromise && !c.OldestPriority.Exclusive
}
