package storage

import (
	"errors"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
	"github.com/pairdb/coordinator/rpc/internal/storagepb"
)

// convertTokens converts tokens to or from the numbers of a message.
func convertTokens[To, From ~uint64](from []From) (to []To) {
	for _, token := range from {
		to = append(to, To(token))
	}
	return to
}

func journalMessage(_ coord.JournalRequest, entries []coord.JournalEntry) *storagepb.ScanResponse {
	m := new(storagepb.Journal)
	for _, e := range entries {
		m.Tokens = append(m.Tokens, uint64(e.Token))
		m.Checksums = append(m.Checksums, e.Checksum)
		m.Ages = append(m.Ages, int64(e.Age))
	}
	return &storagepb.ScanResponse{Journal: m}
}

// readJournal is the inverse of journalMessage.
func readJournal(_ coord.JournalRequest, resp *storagepb.ScanResponse) (entries []coord.JournalEntry, err error) {
	m := resp.Journal
	if m == nil {
		return nil, errors.New("the response has no journal")
	}
	if len(m.Checksums) != len(m.Tokens) || len(m.Ages) != len(m.Tokens) {
		return nil, errors.New("the columns of the journal differ in length")
	}
	for i, token := range m.Tokens {
		entries = append(entries, coord.JournalEntry{
			Token: ring.Token(token), Checksum: m.Checksums[i], Age: time.Duration(m.Ages[i]),
		})
	}
	return entries, nil
}
