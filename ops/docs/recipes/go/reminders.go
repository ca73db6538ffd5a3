package recipes

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/pairdb/coordinator/rpc/client"
)

// SharedTenant has the reminders of all customers.
const SharedTenant = "reminders"

// AddJob adds a job to a transaction of the tenant. If that commits, the job is due after the delay, which should be
// at least a second. The client db may have any tenant.
func AddJob(ctx context.Context, tx *client.Tx, db *client.Client, tenant, body string, delay time.Duration) error {
	id := rand.Text()
	reminder, err := client.MakeKey("reminder", tenant, id, time.Now().Unix())
	if err != nil {
		return err
	}
	// The transaction commits only while this key is absent.
	if _, err := tx.Get("cancelled/" + id); err != nil && !errors.Is(err, client.ErrKeyNotFound) {
		return err
	}
	if err := remind(ctx, db, reminder, delay); err != nil {
		return err
	}
	tx.Put("job/"+id, []byte(body))
	return nil
}

// RemindAgain makes all jobs of a tenant due now. An undo, restore or move brings jobs without their reminders.
func RemindAgain(ctx context.Context, db *client.Client, tenant string) error {
	// Unlike List, Commit takes a tenant.
	page := client.Step{Kind: client.StepReadRange, Range: client.Range{Prefix: "job/", Limit: 1000}}
	for {
		result, err := db.Commit(ctx, client.TransactRequest{Tenant: tenant, Then: []client.Step{page}})
		if err != nil {
			return err
		}
		jobs := result.Results[0]
		if len(jobs.Entries) == 0 {
			return nil
		}

		for _, job := range jobs.Entries {
			reminder, err := client.MakeKey("reminder", tenant, strings.TrimPrefix(job.Key, "job/"), time.Now().Unix())
			if err != nil {
				return err
			}
			if err := remind(ctx, db, reminder, 0); err != nil {
				return err
			}
		}
		page.Range.Start = jobs.LastKey + "\x01"
	}
}

// dueIn returns the value of a reminder: the time at which it is due, in Unix seconds.
func dueIn(delay time.Duration) []byte {
	return fmt.Appendf(nil, "%.3f", float64(time.Now().Add(delay).UnixMilli())/1000)
}

func remind(ctx context.Context, db *client.Client, reminder string, delay time.Duration) error {
	_, err := db.Write(ctx, client.WriteRequest{Tenant: SharedTenant, Key: reminder, Value: dueIn(delay)})
	return err
}

// Work waits for the lease, and then calls do at least once for each job, until ctx, the lease or the watch ends.
func Work(ctx context.Context, db *client.Client, do func(tenant, body string) error) error {
	lease, err := db.Lease(ctx, client.LeaseRequest{Tenant: SharedTenant, Name: "worker", Wait: true})
	if err != nil {
		return err
	}
	defer lease.Release() // If the release fails, the lease expires.
	ctx, stop := context.WithCancelCause(lease.Context())
	defer stop(nil)
	all := &reminders{due: map[string]float64{}}
	go func() { stop(all.follow(ctx, db)) }()

	for {
		select {
		case <-time.After(500 * time.Millisecond):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
		for _, reminder := range all.dueNow() {
			// Postponing comes first, so that a job that fails, or kills this process, does not stop the others.
			next := client.WriteRequest{Tenant: SharedTenant, Key: reminder, Value: dueIn(time.Minute), IfPresent: true}
			_, err := db.Write(ctx, next)
			if err == nil {
				err = FollowUp(ctx, db, reminder, do, time.Minute)
			}
			if err != nil {
				log.Printf("%s is not done: %v", reminder, err)
			}
		}
	}
}

// FollowUp does the job of a reminder. It cancels a job that has not committed within the time patience.
func FollowUp(
	ctx context.Context, db *client.Client, reminder string, do func(tenant, body string) error, patience time.Duration,
) error {
	parts, err := client.SplitKey(reminder)
	if err != nil || len(parts) != 4 {
		return errors.Join(fmt.Errorf("%q is no reminder", reminder), err)
	}
	tenant := fmt.Sprint(parts[1])
	id := fmt.Sprint(parts[2])
	written, _ := parts[3].(int64)
	givesUp := time.Since(time.Unix(written, 0)) >= patience

	job, err := db.Read(ctx, client.ReadRequest{Tenant: tenant, Key: "job/" + id})
	switch {
	case err == nil:
		err = doJob(ctx, db, tenant, id, job.Value, do)
	case !errors.Is(err, client.ErrKeyNotFound):
		return err
	case !givesUp:
		return nil // The job may still commit.
	default:
		err = cancelJob(ctx, db, tenant, id)
	}
	if err != nil {
		return err
	}
	_, err = db.Write(ctx, client.WriteRequest{Tenant: SharedTenant, Key: reminder, Delete: true})
	return err
}

func doJob(ctx context.Context, db *client.Client, tenant, id string, body []byte, do func(_, _ string) error) error {
	// Writing the job fails in a frozen tenant, where a finished job could not be deleted.
	job := client.WriteRequest{Tenant: tenant, Key: "job/" + id, Value: body, IfPresent: true}
	if _, err := db.Write(ctx, job); err != nil {
		return err
	}
	if err := do(tenant, string(body)); err != nil {
		return err
	}
	_, err := db.Write(ctx, client.WriteRequest{Tenant: tenant, Key: job.Key, Delete: true})
	return err
}

// cancelJob makes sure that a job never commits, or fails if the job has committed after all.
func cancelJob(ctx context.Context, db *client.Client, tenant, id string) error {
	result, err := db.Commit(ctx, client.TransactRequest{
		Tenant:  tenant,
		Compare: []client.Comparison{client.IfAbsent("job/" + id)},
		Then:    []client.Step{{Kind: client.StepWrite, Key: "cancelled/" + id, TTL: 24 * time.Hour}},
	})
	if err == nil && !result.Matched {
		return errors.New("the job has only just committed")
	}
	return err
}

// reminders is a copy of all reminders, which one watch keeps current.
type reminders struct {
	mu       sync.Mutex
	due      map[string]float64
	complete bool // complete is set once the watch has listed all keys.
}

func (r *reminders) follow(ctx context.Context, db *client.Client) error {
	all := client.WatchRequest{Tenant: SharedTenant, Prefix: "reminder/", Values: true}
	for update, err := range db.Watch(ctx, all) {
		if err != nil {
			return err
		}
		r.mu.Lock()
		if update.Reset { // The watch lists all keys anew.
			clear(r.due)
		}
		r.complete = !update.Resync
		for _, change := range update.Changes {
			if change.Deleted {
				delete(r.due, change.Key)
			} else {
				r.due[change.Key], _ = strconv.ParseFloat(string(change.Value), 64) // An invalid time is due at once.
			}
		}
		r.mu.Unlock()
	}
	return ctx.Err()
}

// dueNow returns the reminders that are due, in the order of their due times.
func (r *reminders) dueNow() (keys []string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := float64(time.Now().UnixMilli()) / 1000
	for key, due := range r.due {
		if r.complete && due <= now {
			keys = append(keys, key)
		}
	}
	slices.SortFunc(keys, func(a, b string) int { return cmp.Compare(r.due[a], r.due[b]) })
	return keys
}
