package recipes

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/pairdb/coordinator/rpc/client"
)

// Payment moves money between two accounts.
type Payment struct {
	Payer string `json:"payer"`
	Payee string `json:"payee"`
	Cents int64  `json:"cents"`
}

// Pay makes a payment once for each id, and returns "paid" or "declined". Every repetition returns the same status.
// After an error, call Pay again with the same id.
func Pay(ctx context.Context, db *client.Client, id string, payment Payment) (string, error) {
	if payment.Cents <= 0 {
		return "", fmt.Errorf("the amount is %d cents, want more than 0", payment.Cents)
	}
	status, err := settle(ctx, db, id, payment, "paid",
		client.Step{
			Kind: client.StepIncrement, Key: "balance/" + payment.Payer, Delta: -payment.Cents, Min: new(int64(0)),
		},
		client.Step{Kind: client.StepIncrement, Key: "balance/" + payment.Payee, Delta: payment.Cents})
	if errors.Is(err, client.ErrOutOfBounds) {
		// Without a record of the refusal, a delayed attempt could still pay after the next deposit.
		return settle(ctx, db, id, payment, "declined")
	}
	return status, err
}

// settle stores the status and runs the steps, unless the payment has a record. The result is the stored status.
func settle(
	ctx context.Context, db *client.Client, id string, payment Payment, status string, steps ...client.Step,
) (string, error) {
	key := "payment/" + id
	record := struct {
		Payment
		Status string `json:"status"`
	}{payment, status}
	value, err := json.Marshal(record)
	if err != nil {
		return "", err
	}
	result, err := db.Commit(ctx, client.TransactRequest{
		Compare:   []client.Comparison{client.IfAbsent(key)},
		Then:      append(steps, client.Step{Kind: client.StepWrite, Key: key, Value: value}),
		Otherwise: []client.Step{{Kind: client.StepRead, Key: key}},
	})
	if err != nil {
		return "", err
	}
	if result.Matched {
		return status, nil
	}
	if err := json.Unmarshal(result.Results[0].Value, &record); err != nil {
		return "", err
	}
	if record.Payment != payment {
		return "", fmt.Errorf("the id %q belongs to another payment", id)
	}
	return record.Status, nil
}
