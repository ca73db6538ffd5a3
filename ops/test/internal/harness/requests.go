package harness

import (
	"context"
	"io"
	"net/http"
	"strconv"
	"strings"
	"testing"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/status"

	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// Write writes a key of the tenant "default" at a consistency level.
func Write(t *testing.T, client pb.CoordinatorServiceClient, key, value, level string) error {
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	_, err := client.WriteKeyValue(ctx, &pb.WriteKeyValueRequest{
		TenantId: "default", Key: key, Value: []byte(value), Consistency: level,
	})
	return err
}

// Read reads a key of the tenant "default" at a consistency level.
func Read(t *testing.T, client pb.CoordinatorServiceClient, key, level string) (string, error) {
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	resp, err := client.ReadKeyValue(ctx, &pb.ReadKeyValueRequest{TenantId: "default", Key: key, Consistency: level})
	return string(resp.GetValue()), err
}

// ReasonOf returns the reason in the details of a gRPC error, or "".
func ReasonOf(err error) string {
	info, _ := InfoOf(err)
	return info
}

// InfoOf returns the reason and the outcome in the details of a gRPC error.
func InfoOf(err error) (reason, outcome string) {
	for _, d := range status.Convert(err).Details() {
		if info, ok := d.(*errdetails.ErrorInfo); ok {
			return info.GetReason(), info.GetMetadata()["outcome"]
		}
	}
	return "", ""
}

// HTTPGet returns the status code and the body of a response.
func HTTPGet(t *testing.T, url string) (int, string) {
	t.Helper()
	return HTTPGetAs(t, "", url)
}

// HTTPGetAs is HTTPGet with a token, which may be empty.
func HTTPGetAs(t *testing.T, token, url string) (int, string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		t.Fatal(err)
	}
	if token != "" {
		req.Header.Set("Authorization", "Bearer "+token)
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return resp.StatusCode, string(body)
}

// Metric returns the value of a metric without labels.
func Metric(t *testing.T, p *Process, name string) float64 {
	t.Helper()
	_, page := HTTPGet(t, "http://"+p.Ops+"/metrics")
	_, rest, found := strings.Cut(page, "\n"+name+" ")
	text, _, _ := strings.Cut(rest, "\n")
	v, err := strconv.ParseFloat(text, 64)
	if !found || err != nil {
		t.Fatalf("metric %s of %s is %q, %v", name, p.Ops, text, err)
	}
	return v
}
