package recipes

import (
	"context"
	"encoding/json"
	"fmt"
	"iter"
	"log"

	"github.com/pairdb/coordinator/rpc/client"
)

const configKey = "config/shop"

// Config has all settings in one value, so that the settings change together.
type Config struct {
	MaxItems int    `json:"max_items"`
	Banner   string `json:"banner"`
}

// parseConfig fills in the defaults, and rejects invalid settings.
func parseConfig(text string) (Config, error) {
	config := Config{MaxItems: 10}
	if err := json.Unmarshal([]byte(text), &config); err != nil {
		return Config{}, err
	}
	if config.MaxItems < 1 {
		return Config{}, fmt.Errorf("max_items is %d, want at least 1", config.MaxItems)
	}
	return config, nil
}

// SetConfig replaces the configuration, if the new one is valid.
func SetConfig(ctx context.Context, db *client.Client, config Config) error {
	value, err := json.Marshal(config)
	if err != nil {
		return err
	}
	if _, err := parseConfig(string(value)); err != nil {
		return err
	}
	return db.Put(ctx, configKey, value)
}

// FollowConfig yields the configuration: at once, and after each change. An absent key stands for the defaults.
// An invalid value is logged and skipped. An error ends the iteration.
func FollowConfig(ctx context.Context, db *client.Client) iter.Seq2[Config, error] {
	return func(yield func(Config, error) bool) {
		text := "{}"
		last := ""
		first := true
		for update, err := range db.Watch(ctx, client.WatchRequest{Prefix: configKey, Values: true, Relist: true}) {
			if err != nil {
				yield(Config{}, err)
				return
			}
			if update.Reset { // The watch lists all keys anew.
				text = "{}"
			}
			for _, change := range update.Changes {
				switch {
				case change.Key != configKey: // The prefix also matches longer keys.
				case change.Deleted:
					text = "{}"
				default:
					// A value that is too large for a watch is empty here, and so is invalid.
					text = string(change.Value)
				}
			}
			if update.Resync || (!first && text == last) {
				continue
			}
			first, last = false, text
			if config, err := parseConfig(text); err != nil {
				log.Printf("%s is ignored: %v", configKey, err)
			} else if !yield(config, nil) {
				return
			}
		}
	}
}
