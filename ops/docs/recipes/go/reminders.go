package recipes

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log"
	"strconv"
	"sync"
	"time"

	"github.com/pairdb/coordinator/rpc/client"
)

const (
	// SharedTenant has the reminders of all customers.
	SharedTenant = "reminders"
	// fence is a key in each customer's tenant.
	fence = "job-fence"
)

// AddJob adds a job to a transaction of the tenant. If that commits, the job runs after the delay, which should be
// longer than the transaction takes. The client db may have any tenant.
func AddJob(ctx context.Context, tx *client.Tx, db *client.Client, tenant, body string, delay time.Duration) error {
	// This read must precede the reminder.
	if _, err := tx.Get(fence); err != nil && !errors.Is(err, client.ErrKeyNotFound) {
		return err
	}
	id := rand.Text()
	reminder, err := client.MakeKey("reminder", tenant, id)
	if err != nil {
		return err
	}
	tx.Put("job/"+id, []byte(body))
	return remind(ctx, db, reminder, delay)
}

// remind stores the time at which a reminder is due, in Unix seconds.
func remind(ctx context.Context, db *client.Client, reminder string, delay time.Duration) error {
	due := fmt.Appendf(nil, "%.3f", float64(time.Now().Add(delay).UnixMilli())/1000)
	_, err := db.Write(ctx, client.WriteRequest{Tenant: SharedTenant, Key: reminder, Value: due})
	return err
}

// Work calls do at least once for each job, until ctx ends or an error occurs. After an error, call Work again.
func Work(ctx context.Context, db *client.Client, do func(tenant, body string) error) error {
	ctx, stop := context.WithCancelCause(ctx)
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
			// One customer's trouble must not stop the jobs of the others.
			if err := FollowUp(ctx, db, reminder, do); err != nil {
				log.Printf("%s is postponed by a minute: %v", reminder, err)
				if err := remind(ctx, db, reminder, time.Minute); err != nil {
					return err
				}
			}
		}
	}
}

// FollowUp does the job of a reminder, or makes sure that the job never commits. Only then is the reminder deleted.
func FollowUp(ctx context.Context, db *client.Client, reminder string, do func(tenant, body string) error) error {
	parts, err := client.SplitKey(reminder)
	if err != nil || len(parts) != 3 {
		return errors.Join(fmt.Errorf("%q is no reminder", reminder), err)
	}
	tenant := fmt.Sprint(parts[1])
	key := fmt.Sprint("job/", parts[2])

	// If the job's transaction is still running, the fence makes it start again.
	result, err := db.Commit(ctx, client.TransactRequest{
		Tenant:  tenant,
		Compare: []client.Comparison{client.IfAbsent(key)},
		Then:    []client.Step{{Kind: client.StepIncrement, Key: fence, Delta: 1}},
	})
	customerHasLeft := errors.Is(err, client.ErrTenantNotFound)
	if err != nil && !customerHasLeft {
		return err
	}

	if !customerHasLeft && !result.Matched {
		job, err := db.Read(ctx, client.ReadRequest{Tenant: tenant, Key: key})
		if err != nil {
			return err
		}
		if err := do(tenant, string(job.Value)); err != nil {
			return err
		}
		if _, err := db.Write(ctx, client.WriteRequest{Tenant: tenant, Key: key, Delete: true}); err != nil {
			return err
		}
	}
	_, err = db.Write(ctx, client.WriteRequest{Tenant: SharedTenant, Key: reminder, Delete: true})
	return err
}

// reminders is a copy of all reminders, which one watch keeps current.
type reminders struct {
	mu  sync.Mutex
	due map[string]float64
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

func (r *reminders) dueNow() (keys []string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := float64(time.Now().UnixMilli()) / 1000
	for key, due := range r.due {
		if due <= now {
			keys = append(keys, key)
		}
	}
	return keys
}
