package recipes

import (
	"encoding/json"
	"errors"
	"fmt"

	"github.com/pairdb/coordinator/rpc/client"
)

// getJSON decodes a key's value into target. An absent key leaves target as it is.
func getJSON(tx *client.Tx, key string, target any) error {
	value, err := tx.Get(key)
	if errors.Is(err, client.ErrKeyNotFound) {
		return nil
	} else if err != nil {
		return err
	}
	return json.Unmarshal(value, target)
}

func putJSON(tx *client.Tx, key string, value any) error {
	encoded, err := json.Marshal(value)
	if err != nil {
		return err
	}
	tx.Put(key, encoded)
	return nil
}

// lastPart returns the last part of a key, as text.
func lastPart(key string) (string, error) {
	parts, err := client.SplitKey(key)
	if err != nil {
		return "", err
	}
	return fmt.Sprint(parts[len(parts)-1]), nil
}
