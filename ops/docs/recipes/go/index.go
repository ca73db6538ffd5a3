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
	value, err := json.Marshal(user)
	if err != nil {
		return err
	}
	return db.Transact(ctx, func(tx *client.Tx) error {
		if err := unindex(tx, id); err != nil {
			return err
		}
		tx.Put("user/"+id, value)
		tx.Put(cityPrefix(user.City)+id, nil)
		return nil
	})
}

// DeleteUser deletes a user. After an error, the call can be repeated.
func DeleteUser(ctx context.Context, db *client.Client, id string) error {
	return db.Transact(ctx, func(tx *client.Tx) error {
		if err := unindex(tx, id); err != nil {
			return err
		}
		tx.Delete("user/" + id)
		return nil
	})
}

// UsersIn returns the users of a city by their ids.
func UsersIn(ctx context.Context, db *client.Client, city string) (map[string]User, error) {
	prefix := cityPrefix(city)
	var keys []string
	for key, err := range db.Keys(ctx, prefix) {
		if err != nil {
			return nil, err
		}
		keys = append(keys, "user/"+strings.TrimPrefix(key, prefix))
	}
	values, err := db.GetMany(ctx, keys)
	if err != nil {
		return nil, err
	}
	users := map[string]User{}
	for key, value := range values {
		var user User
		if err := json.Unmarshal(value, &user); err != nil {
			return nil, err
		}
		if user.City == city { // The user may have moved since the listing.
			users[strings.TrimPrefix(key, "user/")] = user
		}
	}
	return users, nil
}

// unindex deletes the index entry of the stored user.
func unindex(tx *client.Tx, id string) error {
	value, err := tx.Get("user/" + id)
	if errors.Is(err, client.ErrKeyNotFound) {
		return nil
	} else if err != nil {
		return err
	}
	var old User
	if err := json.Unmarshal(value, &old); err != nil {
		return err
	}
	tx.Delete(cityPrefix(old.City) + id)
	return nil
}

// cityPrefix escapes slashes, so that the prefix of "Biel" does not match "Biel/Bienne".
func cityPrefix(city string) string {
	return "user-by-city/" + strings.NewReplacer("%", "%25", "/", "%2F").Replace(city) + "/"
}
