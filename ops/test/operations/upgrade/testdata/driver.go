// Drives the Go client of the tree in which it is built, so it uses only what the previous release has too.
// Package drivers describes the requests and replies.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"

	"github.com/pairdb/coordinator/rpc/client"
)

type request struct {
	ID             int
	Op, Key, Value string
	Addresses      []string
}

type reply struct {
	ID                   int
	Value, Error, Reason string
	Values               []string
}

var db *client.Client

func main() {
	input := json.NewDecoder(os.Stdin)
	output := json.NewEncoder(os.Stdout)
	for {
		var r request
		if err := input.Decode(&r); err != nil {
			return
		}
		result, err := run(context.Background(), r)
		if err != nil {
			result = reply{Error: err.Error()}
		}
		if e, ok := errors.AsType[*client.Error](err); ok {
			result.Reason = e.Reason
		}
		result.ID = r.ID
		output.Encode(result)
	}
}

func run(ctx context.Context, r request) (result reply, err error) {
	switch r.Op {
	case "connect":
		db, err = client.Dial(r.Addresses[0], client.Options{IdempotentWrites: true})
	case "put":
		err = db.Put(ctx, r.Key, []byte(r.Value))
	case "increment":
		sum, err := db.Increment(ctx, client.IncrementRequest{Key: r.Key, Delta: 1})
		return reply{Value: fmt.Sprint(sum)}, err
	case "query":
		where := client.Where{"status": client.Where{"starts_with": r.Value}}
		for entry, err := range db.Query(ctx, client.Query{Prefix: r.Key, Where: where}) {
			if err != nil {
				return reply{}, err
			}
			result.Values = append(result.Values, entry.Key)
		}
	}
	return result, err
}
