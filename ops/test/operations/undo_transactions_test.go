package operations_test

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/internal/backup/undo"
	"github.com/pairdb/coordinator/ops/internal/progress"
	"github.com/pairdb/coordinator/rpc/client"
)

// ticketSite is one tenant of a deploySite, in which the bad subject has closed two tickets and changed their indexes.
type ticketSite struct {
	*deploySite
	tenant  string
	options undo.Options
}

// withTickets runs a scenario for each kind of commit.
func withTickets(t *testing.T, scenario func(*ticketSite)) {
	for _, tenant := range deployTenants {
		err := tryOnDeploySite(t, 1, func(site *deploySite) {
			s := &ticketSite{deploySite: site, tenant: tenant}
			s.commit("checkout", "open", "ticket/1", "index/1", "ticket/2", "index/2")
			s.options = undo.Options{
				Tenant: tenant, From: s.backUpAll(), Subject: badSubject, Logs: s.logs, SkipConflicts: true,
			}
			s.commit(badSubject, "closed", "ticket/1", "index/1")
			s.commitAt(1, badSubject, "closed", "ticket/2", "index/2")
			s.options.To = s.backUpAll()
			scenario(s)
		})
		if err != nil {
			t.Errorf("%s: %v", tenant, err)
		}
	}
}

func (s *ticketSite) commit(subject, value string, keys ...string) {
	s.commitAt(0, subject, value, keys...)
}

func (s *ticketSite) commitAt(coordinator int, subject, value string, keys ...string) {
	var steps []client.Step
	for _, key := range keys {
		steps = append(steps, client.Step{Kind: client.StepWrite, Key: key, Value: []byte(value)})
	}
	c := s.clients[[2]string{subject, s.tenant}][coordinator]
	_, err := c.Commit(s.Context(), client.TransactRequest{Then: steps})
	s.Must(err)
	time.Sleep(time.Second) // The locks end, and the lines reach the log.
}

// undo returns the last decision about each key, and the tenant's result.
func (s *ticketSite) undo(reporter progress.Reporter) (map[string]*undo.Decision, *undo.Result) {
	decisions := map[string]*undo.Decision{}
	s.options.Each = func(d *undo.Decision) error {
		decisions[d.Key] = d
		return nil
	}
	report, err := undo.Run(s.Context(), s.conn, []string{s.store.Path("")}, s.options, reporter)
	s.Must(err)
	return decisions, report.Tenants[0]
}

func (s *ticketSite) expectCaveats(d *undo.Decision, want string) {
	caveats, err := json.Marshal(d.Caveats)
	s.Must(err)
	s.expect("the caveats of "+d.Key, fmt.Sprintf("%s %s", d.Action, caveats), want)
}

const besideTicket = `restore {"transaction_conflicts":[{"key":"ticket/1"}]}`

func TestBackup_UndoMarksTheKeysOfATransactionWithAConflict(t *testing.T) {
	withTickets(t, func(s *ticketSite) {
		s.commit("checkout", "urgent", "ticket/1")
		for _, s.options.Plan = range []bool{true, false} {
			decisions, result := s.undo(progress.Silent{})
			s.expectCaveats(decisions["index/1"], besideTicket)
			s.expectCaveats(decisions["index/2"], "restore {}")
			s.expectCaveats(decisions["ticket/1"], "conflict {}")
			s.expect("torn keys", result.Torn.Count, "1")
		}
	})
}

// The log names the subject of a patch, so an undo can tell a bad one from a good one. A patch whose condition fails
// has written nothing, and so is no conflict.
func TestBackup_UndoTakesBackPatches(t *testing.T) {
	withTickets(t, func(s *ticketSite) {
		patch := func(subject, key string, where client.Where) error {
			defer time.Sleep(time.Second) // The line reaches the log.
			req := client.PatchRequest{Key: key, Where: where, Add: map[string]any{"n": 1}}
			_, err := s.clients[[2]string{subject, s.tenant}][0].Patch(s.Context(), req)
			return err
		}
		s.commit("checkout", `{"n":0}`, "bad", "good", "both")
		s.options.From = s.backUpAll()
		s.Must(patch(badSubject, "bad", nil))
		s.Must(patch(badSubject, "both", nil))
		s.Must(patch("checkout", "good", nil))
		s.Must(patch("checkout", "both", nil))
		err := patch("checkout", "bad", client.Where{"n": 7})
		if !errors.Is(err, client.ErrPatchConditionNotMet) {
			s.Errorf("a patch with a false condition: %v", err)
		}
		s.options.To = s.backUpAll()

		decisions, _ := s.undo(progress.Silent{})
		s.expectCaveats(decisions["bad"], "restore {}")
		s.expectCaveats(decisions["both"], "conflict {}")
		c := s.clients[[2]string{"checkout", s.tenant}][0]
		values, err := c.GetMany(s.Context(), []string{"bad", "both", "good"})
		s.Must(err)
		s.expect("the values", fmt.Sprintf("%s", values), `map[bad:{"n":0} both:{"n":2} good:{"n":1}]`)
	})
}

// beforeWriting is a reporter that calls a function between the check and the writes.
type beforeWriting struct {
	progress.Silent
	call func()
}

func (r beforeWriting) Show(status fmt.Stringer) func() {
	if strings.HasPrefix(status.String(), "undoing") {
		r.call()
	}
	return r.Silent.Show(status)
}

func TestBackup_UndoMarksAConflictThatArisesAfterTheCheck(t *testing.T) {
	withTickets(t, func(s *ticketSite) {
		decisions, result := s.undo(beforeWriting{call: func() { s.commit("checkout", "urgent", "ticket/1") }})
		s.expectCaveats(decisions["index/1"], besideTicket)
		s.expectCaveats(decisions["index/2"], "restore {}")
		s.expect("torn keys", result.Torn.Count, "1")
	})
}

func TestBackup_UndoSaysIfItCannotTellTheTransactions(t *testing.T) {
	field := regexp.MustCompile(`,"transaction":"[^"]+"`)
	withTickets(t, func(s *ticketSite) {
		s.commit("checkout", "urgent", "ticket/1")
		var log []byte
		for _, path := range s.logs {
			lines, err := os.ReadFile(path)
			s.Must(err)
			log = append(log, field.ReplaceAll(lines, nil)...)
		}
		s.options.Plan = true
		s.options.Logs = []string{"-"}
		s.options.Stdin = bytes.NewReader(log)

		for _, s.options.Subject = range []string{badSubject, ""} {
			decisions, result := s.undo(progress.Silent{})
			s.expectCaveats(decisions["index/1"], `restore {"transaction_unknown":true}`)
			s.expect("keys that may be torn", result.MaybeTorn, "3")
			s.expect("last good", string(decisions["ticket/1"].LastGood), `{"key":"ticket/1","value":"open"}`)
		}
	})
}

// The conflicts need several requests, and the large ones do not fit into one response.
func TestBackup_UndoReportsManyAndLargeConflicts(t *testing.T) {
	withTickets(t, func(s *ticketSite) {
		values := map[string]string{}
		keys := []string{"index/2"}
		for i := range 40 {
			keys = append(keys, fmt.Sprint("item/", i))
			values[keys[i+1]] = fmt.Sprint(i)
		}
		for _, key := range keys[1:4] {
			values[key] += strings.Repeat("x", 600<<10)
		}
		s.commit(badSubject, "bad", keys...)
		s.options.To = s.backUpAll()
		for _, key := range keys[1:] {
			s.commit("checkout", values[key], key)
		}

		decisions, _ := s.undo(progress.Silent{})
		for key, value := range values {
			if got := string(decisions[key].Current); got != fmt.Sprintf(`{"key":%q,"value":%q}`, key, value) {
				s.Errorf("%s holds %.100s, want %.10s", key, got, value)
			}
		}
		index := decisions["index/2"]
		s.expect("named conflicts", fmt.Sprint(len(index.TransactionConflicts), index.MoreConflicts), "10 true")
	})
}
