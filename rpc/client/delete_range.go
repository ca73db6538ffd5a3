package client

import (
	"cmp"
	"context"
	"errors"
)

// DeleteRange deletes a range, and returns the number of keys. The range needs a Prefix, a Start or an End.
//
// With a Limit, the call is the transaction of one StepDeleteRange, and deletes all of its keys or none. Without one,
// it lists and deletes any number of keys, and is not atomic: keys that are written meanwhile may stay, and after an
// error, more keys than counted may be gone. Repeat the call then.
func (c *Client) DeleteRange(ctx context.Context, r Range) (int, error) {
	if refusal := r.check(true); refusal != nil {
		return 0, refusal
	}
	if r.limit() > 0 {
		result, err := c.commitStep(ctx, "", "", Step{Kind: StepDeleteRange, Range: r})
		return result.Deleted, err
	}

	deleted, err := c.deleteAll(ctx, r)
	failed, ok := errors.AsType[*Error](err)
	if !ok {
		return deleted, err
	}

	whole := *failed
	whole.Outcome = cmp.Or(whole.Outcome, NotApplied)
	if deleted > 0 {
		whole.Outcome = InDoubt
	}
	return deleted, &whole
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
