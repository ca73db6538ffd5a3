package undo

import (
	"crypto/sha256"
	"encoding/binary"
	"slices"
)

// transactionID stands for the name of a transaction in the log of writes. It is a hash, to save memory.
type transactionID uint64

const (
	noTransaction      transactionID = iota // The request has written one key.
	unknownTransaction                      // The write may be part of a transaction, which no line names.
)

// transactionBytes is about the size of a transactionID in a temporary file.
const transactionBytes = 20

// transactionOf returns the transaction of a line's write.
func transactionOf(l *logLine) transactionID {
	switch {
	case l.Transaction != "":
		sum := sha256.Sum256([]byte(l.Transaction))
		return max(transactionID(binary.BigEndian.Uint64(sum[:])), unknownTransaction+1)
	case l.Operation == "Transact":
		return unknownTransaction
	}
	return noTransaction
}

// Caveats say whether a key without a conflict was written in one transaction with a key that conflicts. The undo takes
// back only a part of such a transaction.
type Caveats struct {
	// TransactionConflicts names the first of those conflicts, and MoreConflicts is set if it omits some.
	TransactionConflicts []KeyName `json:"transaction_conflicts,omitempty"`
	MoreConflicts        bool      `json:"more_transaction_conflicts,omitempty"`
	// TransactionUnknown is set if the tenant has a conflict, and a transaction of the key may have no name.
	TransactionUnknown bool `json:"transaction_unknown,omitempty"`
}

// keptConflicts is one more than Caveats name, which shows that there are more.
const keptConflicts = listedConflicts + 1

// conflictSet has a tenant's conflicts by transaction. It grows with the subject's writes to those keys, which have
// all been in memory before.
type conflictSet struct {
	count int64
	keys  map[transactionID][]string // keys has at most keptConflicts stored keys for each transaction.
}

func newConflictSet() *conflictSet { return &conflictSet{keys: map[transactionID][]string{}} }

// add takes a key that conflicts.
func (s *conflictSet) add(d *difference) {
	s.count++
	for _, id := range d.Transactions {
		if id != unknownTransaction && len(s.keys[id]) < keptConflicts {
			s.keys[id] = append(s.keys[id], d.Change.Key)
		}
	}
}

// beside returns at most keptConflicts other keys that conflict, from the transactions of a decided key, in order.
// It returns none for a conflict, which stays together with the others.
func (s *conflictSet) beside(d *difference) (keys []string) {
	if d.Action == ActionConflict {
		return nil
	}
	for _, id := range d.Transactions {
		for _, key := range s.keys[id] {
			// The key itself is in the set if its conflict has ended since the check.
			if i, found := slices.BinarySearch(keys, key); !found && key != d.Change.Key {
				keys = slices.Insert(keys, i, key)
			}
		}
		keys = keys[:min(len(keys), keptConflicts)]
	}
	return keys
}

// caveats returns the caveats of a decided key.
func (s *conflictSet) caveats(d *difference) (m Caveats) {
	keys := s.beside(d)
	for _, key := range keys[:min(len(keys), listedConflicts)] {
		m.TransactionConflicts = append(m.TransactionConflicts, nameOf(key))
	}
	m.MoreConflicts = len(keys) > listedConflicts
	m.TransactionUnknown = s.count > 0 && d.Action != ActionConflict &&
		slices.Contains(d.Transactions, unknownTransaction)
	return m
}
