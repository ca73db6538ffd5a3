package client

import (
	"cmp"
	"context"
	"errors"
)

// DeleteRange lists and deletes a range of any size, and returns the number of keys. The range needs a Prefix, a Start
// or an End. Unlike StepDeleteRange, DeleteRange is not atomic: keys that are written meanwhile may stay.
// After an error, more keys than counted may be gone. To finish the work, delete the Rest of the *Error.
func (c *Client) DeleteRange(ctx context.Context, r Range) (deleted int, err error) {
	if refusal := r.check(true); refusal != nil {
		return 0, refusal
	}
	r, empty, err := c.narrowToLimit(ctx, r)
	if err == nil && !empty {
		deleted, err = c.deletePages(ctx, r)
	}
	failed, ok := errors.AsType[*Error](err)
	if !ok {
		return deleted, err
	}

	whole := *failed
	whole.Rest = r
	whole.Outcome = cmp.Or(whole.Outcome, NotApplied)
	if deleted > 0 {
		whole.Outcome = InDoubt
	}
	return deleted, &whole
}

// narrowToLimit bounds a range by the first and the last key within its limit.
// A limit alone would reach further after each deletion.
func (c *Client) narrowToLimit(ctx context.Context, r Range) (narrowed Range, empty bool, err error) {
	if r.limit() == 0 {
		return r, false, nil
	}
	first, last := "", ""
	for entry, err := range c.List(ctx, r.listing()) {
		if err != nil {
			return r, false, err
		}
		first = cmp.Or(first, entry.Key)
		last = entry.Key
	}
	if r.Reverse {
		first, last = last, first
	}
	r.Start = first
	r.End = last + "\x01" // No key has a zero byte, so this is the next name.
	return r, last == "", nil
}

func (c *Client) deletePages(ctx context.Context, r Range) (int, error) {
	for page := (keysPage{request: r.listing(), pageKeys: keysPerPage}); ; {
		if failed := page.fetch(ctx, c); failed != nil {
			return page.listed, failed
		}
		if err := c.DeleteMany(ctx, page.response.Keys); err != nil {
			return page.listed, err
		}
		page.listed += len(page.response.Keys)
		if page.response.NextPageToken == "" || (r.limit() > 0 && page.listed >= r.limit()) {
			return page.listed, nil
		}
	}
}
