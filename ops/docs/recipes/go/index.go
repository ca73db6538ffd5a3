package recipes

import (
	"context"
	"encoding/json"
	"errors"
	"strings"

	"github.com/pairdb/coordinator/rpc/client"
)

// User is a record with an index by city.
type User struct {
	Name string `json:"name"`
	City string `json:"city"`
}

// SaveUser creates or replaces a user. After an error, the call can be repeated.
func SaveUser(ctx context.Context, db *client.Client, id string, user User) error {
	key, keyErr := client.MakeKey("user", id)
	entry, entryErr := client.MakeKey("user-by-city", user.City, id)
	if err := errors.Join(keyErr, entryErr); err != nil {
		return err
	}
	return db.Transact(ctx, func(tx *client.Tx) error {
		if err := unindex(tx, key, id); err != nil {
			return err
		}
		tx.Put(entry, nil)
		return putJSON(tx, key, user)
	})
}

// DeleteUser deletes a user. After an error, the call can be repeated.
func DeleteUser(ctx context.Context, db *client.Client, id string) error {
	key, err := client.MakeKey("user", id)
	if err != nil {
		return err
	}
	return db.Transact(ctx, func(tx *client.Tx) error {
		if err := unindex(tx, key, id); err != nil {
			return err
		}
		tx.Delete(key)
		return nil
	})
}

// UsersIn returns the users of a city by their ids.
func UsersIn(ctx context.Context, db *client.Client, city string) (map[string]User, error) {
	prefix, err := client.KeyPrefix("user-by-city", city)
	if err != nil {
		return nil, err
	}
	var keys []string
	for entry, err := range db.Keys(ctx, prefix) {
		if err != nil {
			return nil, err
		}
		keys = append(keys, "user/"+strings.TrimPrefix(entry, prefix)) // A part looks the same in every key.
	}
	values, err := db.GetMany(ctx, keys)
	if err != nil {
		return nil, err
	}

	users := map[string]User{}
	for key, value := range values {
		var user User
		id, err := lastPart(key)
		if err := errors.Join(err, json.Unmarshal(value, &user)); err != nil {
			return nil, err
		}
		if user.City == city { // The user may have moved since the listing.
			users[id] = user
		}
	}
	return users, nil
}

// unindex deletes the index entry of the user that is stored under key.
func unindex(tx *client.Tx, key, id string) error {
	var old *User
	if err := getJSON(tx, key, &old); err != nil || old == nil {
		return err
	}
	entry, err := client.MakeKey("user-by-city", old.City, id)
	if err != nil {
		return err
	}
	tx.Delete(entry)
	return nil
}
