package coord

import (
	"cmp"
	"encoding/binary"
	"errors"
	"strings"
	"time"
)

// MaxLeaseNameBytes is the maximum size of a lease's name.
const MaxLeaseNameBytes = MaxKeyBytes - len(leasePrefix)

// MaxLeaseValueBytes is the maximum size of the value that a holder stores with a lease.
const MaxLeaseValueBytes = 1 << 10

// LeaseKey returns the key under which a lease is stored.
func LeaseKey(name string) string { return leasePrefix + name }

// IsLeaseKey reports whether a key belongs to a lease.
func IsLeaseKey(key string) bool { return strings.HasPrefix(key, leasePrefix) }

// LeaseName is the inverse of LeaseKey.
func LeaseName(key string) string { return strings.TrimPrefix(key, leasePrefix) }

// LeaseState is a lease according to one replica.
type LeaseState struct {
	Holder string
	Value  string // Value is what the holder has published with the lease, such as an address.
	Token  int64
	// Left is how long the lease lasts at most without a renewal. Left is not positive if the lease has run out.
	Left time.Duration
}

// HeldLease is a lease in a listing.
type HeldLease struct {
	Name string
	LeaseState
}

// ReadLease decodes the lease in a version. age is how long a replica has held the version.
func ReadLease(v *Version, age time.Duration) (*LeaseState, error) {
	l, err := LeaseIn(&State{Exists: true, Value: v.Value, Change: v.Change(), Age: age})
	if err != nil {
		return nil, err
	}
	return &l, nil
}

// LeaseIn decodes the lease that an UpdateFunc has found. Left is not positive if the key is absent.
func LeaseIn(found *State) (LeaseState, error) {
	l, err := leaseOf(found)
	return LeaseState{Holder: l.holder, Value: l.value, Token: l.token, Left: l.left(found)}, err
}

// LeaseResponse is the response of the UpdateFuncs of leases.
type LeaseResponse struct {
	// Token is the fencing token of the acquired lease. 0 stands for the timestamp of the write that stored the lease.
	Token int64
	// Left is positive if another holder has the lease, and the operation was therefore rejected.
	// Left is how long the other holder's lease lasts at most without a renewal.
	Left   time.Duration
	Holder string // Holder names who has the lease, if the operation was rejected for that reason (Left > 0).
	Ended  bool   // Ended is set if a renewal was rejected because the lease has ended.
	Err    error  // Err is set if the stored lease cannot be decoded.
}

// AcquireLease returns the UpdateFunc that gives or renews a lease for holder, unless another holder has the lease.
// A renewal with an empty value keeps the lease's value.
func AcquireLease(holder, value string, ttl time.Duration) UpdateFunc {
	return func(found State, _ time.Time) (Mutation, any) {
		held, err := leaseOf(&found)
		if err != nil {
			return Mutation{}, LeaseResponse{Err: err}
		}
		next := lease{holder: holder, value: value, ttl: ttl}
		if left := held.left(&found); left > 0 {
			if held.holder != holder {
				return Mutation{}, LeaseResponse{Left: left, Holder: held.holder}
			}
			next.token = held.token
			next.value = cmp.Or(value, held.value)
		}
		return Mutation{Kind: MutationSet, Value: next.encode()}, LeaseResponse{Token: next.token}
	}
}

// RenewLease returns the UpdateFunc that extends the lease with the given holder and fencing token.
// Unlike AcquireLease, RenewLease never begins a new lease.
func RenewLease(holder, value string, token int64, ttl time.Duration) UpdateFunc {
	acquire := AcquireLease(holder, value, ttl)
	return func(found State, now time.Time) (Mutation, any) {
		mutation, response := acquire(found, now)
		if mutation.Kind == MutationSet && response.(LeaseResponse).Token != token {
			return Mutation{}, LeaseResponse{Ended: true}
		}
		return mutation, response
	}
}

// ReleaseLease returns the UpdateFunc that ends the lease with a fencing token. The release is rejected if
// the lease is now held under another token.
func ReleaseLease(token int64) UpdateFunc {
	return func(found State, _ time.Time) (Mutation, any) {
		held, err := leaseOf(&found)
		switch left := held.left(&found); {
		case err != nil:
			return Mutation{}, LeaseResponse{Err: err}
		case held.token == token:
			return Mutation{Kind: MutationDelete}, LeaseResponse{}
		case left > 0:
			return Mutation{}, LeaseResponse{Left: left, Holder: held.holder}
		}
		return Mutation{}, LeaseResponse{}
	}
}

// DeleteEndedLease is the UpdateFunc that deletes a lease that has run out. The response is always nil.
func DeleteEndedLease(found State, _ time.Time) (Mutation, any) {
	held, err := leaseOf(&found)
	if err != nil || !found.Exists || held.left(&found) > 0 {
		return Mutation{}, nil
	}
	return Mutation{Kind: MutationDelete}, nil
}

// lease is the value that is stored for a lease.
type lease struct {
	holder string
	value  string
	ttl    time.Duration
	token  int64 // A token of 0 stands for the timestamp of the change that stored the lease.
}

// leaseOf decodes the lease in a key's state and fills in the token. An absent key gives the zero lease.
func leaseOf(found *State) (l lease, err error) {
	if !found.Exists {
		return lease{}, nil
	}
	if l, err = decodeLease(found.Value); err == nil && l.token == 0 {
		l.token = found.Change.Timestamp
	}
	return l, err
}

// left returns how long the holder has the lease at most. Only the replicas' clocks
// count, because a coordinator whose clock is ahead must not end a lease.
func (l *lease) left(found *State) time.Duration { return l.ttl - found.Age }

// The first byte of an encoded lease is the format. The lifetime, the token and the holder follow.
const (
	leaseFormat = 1
	// valuedLeaseFormat has the value's size and the value before the holder.
	valuedLeaseFormat = 2
)

func (l *lease) encode() []byte {
	b := binary.AppendVarint(binary.AppendVarint([]byte{leaseFormat}, int64(l.ttl)), l.token)
	if l.value != "" {
		b[0] = valuedLeaseFormat
		b = append(binary.AppendUvarint(b, uint64(len(l.value))), l.value...)
	}
	return append(b, l.holder...)
}

var errLeaseFormat = errors.New("stored lease: unknown format")

func decodeLease(b []byte) (l lease, err error) {
	if len(b) == 0 || (b[0] != leaseFormat && b[0] != valuedLeaseFormat) {
		return lease{}, errLeaseFormat
	}
	ttl, n := binary.Varint(b[1:])
	if n <= 0 {
		return lease{}, errLeaseFormat
	}
	token, m := binary.Varint(b[1+n:])
	if m <= 0 {
		return lease{}, errLeaseFormat
	}
	rest := b[1+n+m:]
	if b[0] == valuedLeaseFormat {
		size, k := binary.Uvarint(rest)
		if k <= 0 || size > uint64(len(rest)-k) {
			return lease{}, errLeaseFormat
		}
		l.value = string(rest[k : k+int(size)])
		rest = rest[k+int(size):]
	}
	return lease{string(rest), l.value, time.Duration(ttl), token}, nil
}
