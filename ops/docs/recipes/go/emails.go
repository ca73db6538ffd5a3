package recipes

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"errors"
	"fmt"
	"strings"

	"github.com/pairdb/coordinator/rpc/client"
)

// ErrEmailTaken means that another user has the address.
var ErrEmailTaken = errors.New("another user has this address")

// SetEmail gives a user an address, or fails with ErrEmailTaken. After another error, the call can be repeated.
func SetEmail(ctx context.Context, db *client.Client, secret []byte, userID, email string) error {
	key, err := client.MakeKey("email", userID)
	if err != nil {
		return err
	}
	return db.Transact(ctx, func(tx *client.Tx) error {
		owner, err := tx.Get(ownerKey(secret, email))
		if err == nil && string(owner) != userID {
			return ErrEmailTaken
		} else if err != nil && !errors.Is(err, client.ErrKeyNotFound) {
			return err
		}
		if err := DeleteEmail(tx, secret, userID); err != nil {
			return err
		}
		tx.Put(ownerKey(secret, email), []byte(userID))
		tx.Put(key, []byte(email))
		return nil
	})
}

// DeleteEmail frees a user's address. Call it in the transaction that deletes the user.
func DeleteEmail(tx *client.Tx, secret []byte, userID string) error {
	key, err := client.MakeKey("email", userID)
	if err != nil {
		return err
	}
	old, err := tx.Get(key)
	if errors.Is(err, client.ErrKeyNotFound) {
		return nil
	} else if err != nil {
		return err
	}
	tx.Delete(ownerKey(secret, string(old)))
	tx.Delete(key)
	return nil
}

// FindUser returns the id of the user who has an address, or fails with client.ErrKeyNotFound.
func FindUser(ctx context.Context, db *client.Client, secret []byte, email string) (string, error) {
	owner, err := db.Get(ctx, ownerKey(secret, email))
	return string(owner), err
}

// ownerKey is named by a keyed hash, so that the key does not reveal the address.
func ownerKey(secret []byte, email string) string {
	hash := hmac.New(sha256.New, secret)
	hash.Write([]byte(strings.ToLower(email)))
	return fmt.Sprintf("user-by-email/%x", hash.Sum(nil))
}
