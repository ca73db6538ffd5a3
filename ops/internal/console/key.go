package console

import (
	"bytes"
	"context"
	"encoding/hex"
	"encoding/json"
	jsonv2 "encoding/json/v2"
	"errors"
	"fmt"
	"io"
	"mime"
	"net/http"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/collection"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/entry/spelling"
	"github.com/pairdb/coordinator/rpc/entry/web"
)

const (
	maxRequestBytes = 8 << 10
	// maxShownBytes limits how much of a value is shown.
	maxShownBytes = 4 << 10
)

// keyRequest is the page's request for a key.
type keyRequest struct {
	Tenant string `json:"tenant"`
	Key    string `json:"key"`
	// Consistency is the level of a traced read; empty means the default.
	Consistency string `json:"consistency"`
}

// keyResponse describes the replicas of a key, and the version that each replica holds.
type keyResponse struct {
	Ring   *shownRing `json:"ring"`
	Place  float64    `json:"place"` // Place is the key's position on the ring, from 0 to 1.
	Token  string     `json:"token"`
	Factor int        `json:"replication_factor"`
	Rule   string     `json:"partition_by"`
	// Replicas lists the key's replicas in the order in which a read would ask them.
	Replicas []shownReplica `json:"replicas"`
	Copies   []shownCopy    `json:"copies"` // Copies holds what each replica stores for the key, in ring order.
	// OtherSpelling is set if the key is absent, but exists with another spelling of its integers.
	OtherSpelling string `json:"other_spelling,omitempty"`
}

type shownReplica struct {
	Node     string `json:"node"`
	Place    int    `json:"place"`
	Standing string `json:"standing"`
}

type shownCopy struct {
	Node       string  `json:"node"`
	TookMillis float64 `json:"took_ms"`
	Error      string  `json:"error,omitempty"`
	// Held says what the replica has for the key: "value", "deleted" or "absent".
	Held   string `json:"held"`
	Type   string `json:"type,omitempty"` // Type is set for a collection. Value is then JSON.
	Value  string `json:"value"`
	Binary bool   `json:"binary"` // Binary is set if Value is in hexadecimal.
	Size   int    `json:"size"`
	// Timestamp is in nanoseconds, and a string because JavaScript would round.
	Timestamp int64  `json:"timestamp,string"`
	UpdatedAt string `json:"updated_at"` // UpdatedAt is Timestamp in readable form.
	ExpiresAt string `json:"expires_at,omitempty"`
	Locked    bool   `json:"locked,omitempty"` // Locked is set if a transaction has locked the key.
	Writer    string `json:"writer"`
	Clock     string `json:"clock"`
	// Relation compares this replica's version with the other replicas': "highest", "outdated" or "concurrent".
	Relation string `json:"relation"`
}

// readKeyRequest decodes the page's request for a key. If the request is invalid, the error response is sent.
func readKeyRequest(w http.ResponseWriter, r *http.Request) (q keyRequest, ok bool) {
	// Requiring JSON prevents cross-site request forgery, because HTML forms cannot send this content type.
	if kind, _, err := mime.ParseMediaType(r.Header.Get("Content-Type")); err != nil || kind != "application/json" {
		web.WriteError(w, http.StatusUnsupportedMediaType, "want application/json")
		return q, false
	}
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxRequestBytes))
	if err == nil {
		err = jsonv2.Unmarshal(body, &q, jsonv2.RejectUnknownMembers(true))
	}
	if err != nil {
		web.WriteError(w, http.StatusBadRequest,
			fmt.Sprintf("the request is not valid JSON of at most %d bytes: %v", maxRequestBytes, err))
		return q, false
	}
	if q.Tenant == "" || q.Key == "" || strings.Contains(q.Tenant, ":") {
		web.WriteError(w, http.StatusBadRequest, "a tenant without a colon and a key are required")
		return q, false
	}
	return q, true
}

func writeJSON(w http.ResponseWriter, a any) {
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(a) // Encode fails only if the browser is gone.
}

// serveKey reads one key from all replicas.
func (c *Console) serveKey(w http.ResponseWriter, r *http.Request, engine *Engine, q keyRequest) {
	ctx, cancel := context.WithTimeout(r.Context(), keyTimeout)
	defer cancel()
	found, err := inspectKey(ctx, engine, q)
	if err != nil {
		writeEngineError(w, err)
		return
	}
	found.Ring = draw(engine.Status.Status(ctx))
	writeJSON(w, found)
}

func inspectKey(ctx context.Context, engine *Engine, q keyRequest) (keyResponse, error) {
	e, err := engine.Replicas.Explain(ctx, q.Tenant, q.Key, coord.LevelDefault)
	if err != nil {
		return keyResponse{}, err
	}
	copies, err := engine.Replicas.Inspect(ctx, q.Tenant, q.Key)
	if err != nil {
		return keyResponse{}, err
	}
	a := keyResponse{
		Place: fraction(e.Token), Token: fmt.Sprintf("%016x", uint64(e.Token)), Factor: e.ReplicationFactor,
		Rule: e.PartitionBy.String(),
	}
	for _, r := range e.Replicas {
		a.Replicas = append(a.Replicas, shownReplica{r.Node.ID, r.Place, r.Standing.String()})
	}
	for i := range copies {
		a.Copies = append(a.Copies, showCopy(&copies[i]))
	}
	if !isLive(copies) {
		a.OtherSpelling = otherSpelling(ctx, engine, q)
	}
	return a, nil
}

// otherSpelling returns a live key that only spells the integers of the requested one in another way, or "".
func otherSpelling(ctx context.Context, engine *Engine, q keyRequest) string {
	for _, other := range spelling.Others(q.Key) {
		if copies, err := engine.Replicas.Inspect(ctx, q.Tenant, other); err == nil && isLive(copies) {
			return other
		}
	}
	return ""
}

// isLive reports whether the highest of a key's copies has a value.
func isLive(copies []coord.Copy) bool {
	return slices.ContainsFunc(copies, func(c coord.Copy) bool { return c.Highest && c.Version.Live(time.Now()) })
}

func showCopy(held *coord.Copy) shownCopy {
	shown := shownCopy{Node: held.Node, TookMillis: millis(held.Took)}
	if held.Err != nil {
		shown.Error = cut(held.Err.Error(), maxErrorBytes)
		return shown
	}
	v := &held.Version
	if !v.Exists() {
		shown.Held = "absent"
		return shown
	}
	shown.Held = "value"
	shown.Size = len(v.Value)
	if v.Tombstone {
		shown.Held = "deleted"
	}
	shown.Type = entry.TypeName(v.Type)
	if shown.Type == "" {
		shown.Value, shown.Binary = showValue(v.Value)
	} else if members, err := collection.ToJSON(v.Type, v.Value); err == nil {
		shown.Value = cut(string(members), maxShownBytes)
	} else if !v.Stripped {
		shown.Value = err.Error()
	}
	shown.Timestamp = v.Timestamp
	shown.UpdatedAt = v.UpdatedAt().UTC().Format("2006-01-02T15:04:05.000000000Z")
	if v.Expires != 0 {
		shown.ExpiresAt = time.Unix(0, v.Expires).UTC().Format(time.RFC3339)
	}
	shown.Locked = v.Lock != nil
	shown.Writer = fmt.Sprintf("%s/%d", v.Writer.ID, v.Writer.Incarnation)
	shown.Clock = v.Clock.String()
	switch {
	case held.Highest:
		shown.Relation = "highest"
	case held.Relation == coord.Concurrent:
		shown.Relation = "concurrent"
	default:
		shown.Relation = "outdated"
	}
	return shown
}

// showValue formats the start of a value as text if printable, and otherwise in hexadecimal.
func showValue(value []byte) (text string, binary bool) {
	head := value[:min(len(value), maxShownBytes)]
	more := ""
	if len(head) < len(value) {
		more = "…"
		for i := 0; i < utf8.UTFMax && !utf8.Valid(head); i++ {
			head = head[:len(head)-1] // Drop the bytes of a character that was cut in half.
		}
	}
	printable := utf8.Valid(head) && !bytes.ContainsFunc(head, func(r rune) bool {
		return unicode.IsControl(r) && !unicode.IsSpace(r)
	})
	if !printable {
		return hex.EncodeToString(head) + more, true
	}
	return string(head) + more, false
}

// writeEngineError responds with an error of the engine.
func writeEngineError(w http.ResponseWriter, err error) {
	status := http.StatusServiceUnavailable
	switch {
	case errors.Is(err, coord.ErrTenantNotFound):
		status = http.StatusNotFound
	case errors.Is(err, coord.ErrInvalidRequest):
		status = http.StatusBadRequest
	}
	web.WriteError(w, status, err.Error())
}
