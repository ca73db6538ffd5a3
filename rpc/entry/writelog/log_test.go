package writelog

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/ops/test/support/virtualtime"
)

// record is a line, or a report of dropped lines.
type record struct {
	Time, Since                   time.Time
	Subject, Tenant, Key, Outcome string
	Dropped                       int
	LastSeq                       int `json:"last_seq"`
}

// collect returns a Log whose output first calls before. The records, which omit heartbeats, are complete after Close.
func collect(t *testing.T, before func() error) (*Log, *[]record) {
	records := new([]record)
	return New(func(lines []byte) error {
		if err := before(); err != nil {
			return err
		}
		for line := range bytes.Lines(lines) {
			var r record
			if err := json.Unmarshal(line, &r); err != nil {
				t.Errorf("%q: %v", line, err)
			}
			if r.LastSeq == 0 {
				*records = append(*records, r)
			}
		}
		return nil
	}, time.Now), records
}

func TestStalledOutputDropsAndCountsLines(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		resume := make(chan error)
		l, records := collect(t, func() error { return <-resume })
		l.Add(&Line{Tenant: "first"})
		time.Sleep(time.Second)

		const each = 5000
		key := strings.Repeat("k", 1000)
		for _, outcome := range []string{"FORBIDDEN", OK} {
			for range each {
				l.Add(&Line{Tenant: "shop", Subject: outcome, Key: key, Outcome: outcome})
			}
		}
		close(resume)
		must.Succeed(t, l.Close(t.Context()))

		written := map[string]int{}
		dropped := map[string]int{}
		for _, r := range *records {
			written[r.Outcome]++
			dropped[r.Subject] += r.Dropped
		}
		for _, outcome := range []string{"FORBIDDEN", OK} {
			if dropped[outcome] == 0 || written[outcome] < each/2 || written[outcome]+dropped[outcome] != each {
				t.Errorf("%s: %d lines written and %d dropped", outcome, written[outcome], dropped[outcome])
			}
		}
		if int(l.Dropped()) != dropped[OK]+dropped["FORBIDDEN"] {
			t.Errorf("the counter is %d, but the log reports %v", l.Dropped(), dropped)
		}
	})
}

func TestLossIsReportedWithItsTimeOnceTheOutputWorks(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		began := time.Now()
		l, records := collect(t, func() error {
			if works := time.Since(began).Truncate(time.Minute) == 5*time.Minute; !works {
				return errors.New("disk full")
			}
			return nil
		})
		l.Add(&Line{Tenant: "shop"})
		time.Sleep(time.Minute)
		l.Add(&Line{Tenant: "shop"})
		time.Sleep(time.Hour)
		must.Succeed(t, l.Close(t.Context()))

		r := *records
		if len(r) != 1 || r[0].Dropped != 2 || !r[0].Since.Equal(began) || r[0].Time.Sub(began) < time.Minute {
			t.Errorf("got %+v, want one report that spans both lines", r)
		}
	})
}

func TestCloseGivesUpOnAStalledOutput(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		resume := make(chan error)
		defer close(resume)
		l, _ := collect(t, func() error { return <-resume })
		l.Add(&Line{Tenant: "shop"})
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := l.Close(ctx); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v, want a timeout", err)
		}
	})
}

func TestManySubjectsShareAReport(t *testing.T) {
	d := drops{}
	for i := range 3 * maxOwners {
		d.add(owner{"shop", fmt.Sprint(i)}, hole{lines: 1})
	}
	if len(d) != maxOwners+1 || d[owner{}].lines != 2*maxOwners {
		t.Errorf("%d reports, with %+v for anybody", len(d), d[owner{}])
	}
}

func TestKeyCannotForgeALine(t *testing.T) {
	const key = "ü\\\"}\n{\"subject\":\"other"
	l, records := collect(t, func() error { return nil })
	l.Add(&Line{Subject: key, Key: key})
	must.Succeed(t, l.Close(t.Context()))
	if r := *records; len(r) != 1 || r[0].Key != key || r[0].Subject != key {
		t.Errorf("got %+v", r)
	}
}
