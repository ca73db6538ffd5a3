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

// journalMessage returns the journal of a page, or nil if the page has none.
func journalMessage(page *coord.ScanPage) *storagepb.Journal {
	if !page.HasJournal {
		return nil
	}
	m := new(storagepb.Journal)
	for _, e := range page.Journal {
		m.Tokens = append(m.Tokens, uint64(e.Token))
		m.Checksums = append(m.Checksums, e.Checksum)
		m.Ages = append(m.Ages, int64(e.Age))
	}
	return m
}

// readJournal is the inverse of journalMessage.
func readJournal(page *coord.ScanPage, m *storagepb.Journal) error {
	if m == nil {
		return nil
	}
	if len(m.Checksums) != len(m.Tokens) || len(m.Ages) != len(m.Tokens) {
		return errors.New("the columns of the journal differ in length")
	}
	page.HasJournal = true
	for i, token := range m.Tokens {
		page.Journal = append(page.Journal, coord.JournalEntry{
			Token: ring.Token(token), Checksum: m.Checksums[i], Age: time.Duration(m.Ages[i]),
		})
	}
	return nil
}
