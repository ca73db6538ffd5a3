package client

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
)

// DeleteRange lists and deletes a range of any size, and returns the number of keys. The range needs a Prefix, a Start
// or an End. Unlike StepDeleteRange, DeleteRange is not atomic: keys that are written meanwhile may stay.
// After an error, more keys than counted may be gone. To finish the work, pass the Rest of the *Error to DeleteMany,
// or repeat the call if there is none. With a Limit, DeleteRange holds the names of its keys in memory.
func (c *Client) DeleteRange(ctx context.Context, r Range) (deleted int, err error) {
	if refusal := r.check(true); refusal != nil {
		return 0, refusal
	}
	var rest []string
	if r.limit() > 0 {
		deleted, rest, err = c.deleteFirst(ctx, r)
	} else {
		deleted, err = c.deleteAll(ctx, r)
	}
	failed, ok := errors.AsType[*Error](err)
	if !ok {
		return deleted, err
	}

	whole := *failed
	whole.Rest = rest
	whole.Outcome = cmp.Or(whole.Outcome, NotApplied)
	if deleted > 0 {
		whole.Outcome = InDoubt
	}
	return deleted, &whole
}

// deleteFirst chooses all keys before it deletes any, because a limit reaches further after each deletion.
func (c *Client) deleteFirst(ctx context.Context, r Range) (deleted int, rest []string, err error) {
	var chosen []string
	for entry, err := range c.List(ctx, r.listing()) {
		if err != nil {
			return 0, nil, err
		}
		chosen = append(chosen, entry.Key)
	}
	for batch := range slices.Chunk(chosen, keysPerPage) {
		if err := c.DeleteMany(ctx, batch); err != nil {
			failed := batch
			if some, ok := errors.AsType[*ManyError](err); ok {
				failed = slices.Sorted(maps.Keys(some.Failed))
			}
			rest = slices.Concat(failed, chosen[deleted+len(batch):])
			return len(chosen) - len(rest), rest, err
		}
		deleted += len(batch)
	}
	return deleted, nil, nil
}

func (c *Client) deleteAll(ctx context.Context, r Range) (int, error) {
	for page := (keysPage{request: r.listing(), pageKeys: keysPerPage}); ; {
		if failed := page.fetch(ctx, c); failed != nil {
			return page.listed, failed
		}
		if err := c.DeleteMany(ctx, page.response.Keys); err != nil {
			return page.listed, err
		}
		page.listed += len(page.response.Keys)
		if page.response.NextPageToken == "" {
			return page.listed, nil
		}
	}
}
