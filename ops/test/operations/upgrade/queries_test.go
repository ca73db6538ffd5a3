//go:build soak

package upgrade

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/rpc/client"
)

const (
	createIndex         = "index create -tenants * order/ status"
	createUniqueIndex   = "index create -unique -tenants * user/ email"
	createElementsIndex = "index create -tenants * cart/ items[].sku"
)

// storeDocuments writes the documents that no step of the load changes, and creates the index of the orders.
func storeDocuments(through harness.Endpoint) {
	for key, value := range map[string]string{
		"order/0":  `{"status": "open"}`,
		"order/1":  `{"status": "paid"}`,
		"order/2":  `{"status": "open"}`,
		"cart/0":   `{"items": [{"sku": "apple"}, {"sku": "pear"}]}`,
		"cart/1":   `{"items": [{"sku": "apple"}]}`,
		"user/ada": `{"email": "ada@example.com"}`,
	} {
		through.Run("put", key, value)
	}
	through.Run(strings.Fields(createIndex)...)
}

// expectKeys fails unless a query by an index returns exactly some keys, which are sorted.
func expectKeys(t *testing.T, c *client.Client, prefix string, where client.Where, want ...string) error {
	var got []string
	for e, err := range c.Query(t.Context(), client.Query{Prefix: prefix, Where: where}) {
		if err != nil {
			return err
		}
		got = append(got, e.Key)
	}
	slices.Sort(got)
	if !slices.Equal(got, want) {
		return fmt.Errorf("the query of %s for %v has returned %q, want %q", prefix, where, got, want)
	}
	return nil
}

// queries returns a step that changes the status of the worker's order. The index must then find the order by that
// status, and still have the entries that the old build has written.
func queries(t *testing.T, c *client.Client) harness.Step {
	return func(worker, n int) error {
		key := fmt.Sprint("order/worker-", worker)
		state := fmt.Sprint(worker, "-", n)
		if err := c.Put(t.Context(), key, fmt.Appendf(nil, `{"status": %q}`, state)); err != nil {
			return err
		}
		return errors.Join(
			expectKeys(t, c, "order/", client.Where{"status": state}, key),
			expectKeys(t, c, "order/", client.Where{"status": "open"}, "order/0", "order/2"),
		)
	}
}

// checkIndex waits until the index of the orders serves a query.
func checkIndex(through harness.Endpoint) {
	c := through.Client(client.Options{})
	harness.Eventually(through.T, time.Minute, func() error {
		return expectKeys(through.T, c, "order/", client.Where{"status": "open"}, "order/0", "order/2")
	})
}

// manyStates has more values for "in" than a node of release 0.6.0 takes.
func manyStates() client.Where {
	states := []string{"paid"}
	for i := range 32 {
		states = append(states, fmt.Sprint("unused-", i))
	}
	return client.Where{"status": client.Where{"in": states}}
}

func patchUser(t *testing.T, c *client.Client) error {
	_, err := c.Patch(t.Context(), client.PatchRequest{Key: "user/ada", Add: map[string]any{"visits": 1}})
	return err
}

// expectGroups counts the stored orders by their status.
func expectGroups(t *testing.T, c *client.Client) error {
	stored := client.Where{"status": client.Where{"in": []string{"open", "paid"}}}
	groups, err := c.CountBy(t.Context(), []string{"status"}, client.Query{Prefix: "order/", Where: stored})
	if err != nil {
		return err
	}
	var got []string
	for _, group := range groups {
		got = append(got, fmt.Sprintf("%s %d", group.Values[0], group.Count))
	}
	if want := []string{`"open" 2`, `"paid" 1`}; !slices.Equal(got, want) {
		return fmt.Errorf("the orders by their status are %v, want %v", got, want)
	}
	return nil
}

func expectUnfinished(t *testing.T, err error, text string) {
	t.Helper()
	if !errors.Is(err, client.ErrUpgradeUnfinished) || !strings.Contains(err.Error(), text) {
		t.Errorf("got %v, want ErrUpgradeUnfinished with %q", err, text)
	}
}

// checkOldCoordinator checks that the new calls say what they need, if they reach a coordinator of release 0.6.0.
func checkOldCoordinator(m *harness.Member) {
	const advice = "need coordinators of release 0.7.0"
	c := m.Client(client.Options{})
	defer c.Close()
	expectUnfinished(m.T, patchUser(m.T, c), advice)
	expectUnfinished(m.T, expectGroups(m.T, c), advice)
	m.Expect(1, advice, strings.Fields(createElementsIndex)...)
	m.Expect(1, advice, "patch", "user/ada", `{"add": {"visits": 1}}`)
	m.Expect(1, advice, strings.Fields(createUniqueIndex)...)
}

// checkBeforeFinish checks a new coordinator of a cluster of version 6, whose nodes may run either build.
func checkBeforeFinish(m *harness.Member) {
	const advice = "need release 0.7.0 everywhere, and then: coordinator upgrade finish"
	c := m.Client(client.Options{})
	defer c.Close()
	must.Succeed(m.T, patchUser(m.T, c))
	must.Succeed(m.T, expectGroups(m.T, c))
	m.Expect(1, advice, strings.Fields(createUniqueIndex)...)
	m.Expect(1, advice, strings.Fields(createElementsIndex)...)
	expectUnfinished(m.T, expectKeys(m.T, c, "order/", manyStates(), "order/1"), advice)
}

// checkAfterFinish checks what needs cluster version 7, once its two indexes have been created.
func checkAfterFinish(t *testing.T, c *client.Client) {
	// A coordinator refuses these queries until it has learned of the finish.
	harness.Eventually(t, time.Minute, func() error {
		return errors.Join(
			expectKeys(t, c, "order/", manyStates(), "order/1"),
			expectKeys(t, c, "cart/", client.Where{"items[].sku": "pear"}, "cart/0"),
		)
	})
	err := c.Put(t.Context(), "user/eve", []byte(`{"email": "ada@example.com"}`))
	if !errors.Is(err, client.ErrNotUnique) {
		t.Errorf("a second user with the same email: got %v, want ErrNotUnique", err)
	}
	must.Succeed(t, c.Put(t.Context(), "user/eve", []byte(`{"email": "eve@example.com"}`)))
}
