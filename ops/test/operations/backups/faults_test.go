//go:build ci || soak

package backups

import (
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/minio/minio-go/v7"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

// recorded returns the server's response to a request, after it has sent its header.
func recorded(w http.ResponseWriter, r *http.Request, next http.Handler) []byte {
	response := httptest.NewRecorder()
	next.ServeHTTP(response, r)
	maps.Copy(w.Header(), response.Header())
	w.WriteHeader(response.Code)
	return response.Body.Bytes()
}

func readsBackup(r *http.Request) bool {
	return r.Method == http.MethodGet && strings.HasSuffix(r.URL.Path, ".backup")
}

func TestFailedUploads(t *testing.T) {
	t.Parallel()
	const location = "s3://" + bucket + "/p"
	s := startServer(t)
	dev := harness.StartDev(t)
	source := s.at(dev)
	source.run("backup", "-out", location)
	good := s.expect(location, "full")[0].Name
	client := dev.Dial()
	for i := range 18 { // more than one part
		must.Succeed(t, harness.Write(t, client, fmt.Sprint(i), strings.Repeat("v", 1<<20), "quorum"))
	}
	ruthless := []string{"backup", "-out", location, "-keep", "1ns"}

	s.killMidway(source.command(ruthless...))
	s.intercept(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if midway(r) {
			stall(r)
		} else {
			next.ServeHTTP(w, r)
		}
	})
	source.fails("timeout", append(ruthless, "-timeout", "2s")...)
	s.intercept(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		body := recorded(w, r, next)
		if readsBackup(r) {
			body[len(body)/2] ^= 1
		}
		w.Write(body)
	})
	source.fails("cannot be read back", ruthless...)
	s.intercept(nil)
	if left := s.expect(location, "full")[0].Name; left != good {
		t.Fatalf("%s has replaced %s", left, good)
	}

	// The next backup removes old leftovers, and survives broken connections.
	const old = "p/20010101T000000Z-aaaaaaaaaaaa.backup"
	must.Succeed(t, s.put(old, []byte("no manifest")))
	for _, key := range []string{old, "p/another program's"} {
		_, err := s.client.NewMultipartUpload(t.Context(), bucket, key, minio.PutObjectOptions{})
		must.Succeed(t, err)
	}
	var partLost, completionLost, downloadBroken atomic.Bool
	s.intercept(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		switch completes := r.Method == http.MethodPost && r.URL.Query().Has("uploadId"); {
		case midway(r) && !partLost.Swap(true), completes && !completionLost.Swap(true):
			next.ServeHTTP(httptest.NewRecorder(), r)
			panic(http.ErrAbortHandler)
		case readsBackup(r) && !downloadBroken.Swap(true):
			w.Write(recorded(w, r, next)[:1<<20])
			panic(http.ErrAbortHandler)
		}
		next.ServeHTTP(w, r)
	})
	source.run(ruthless...)
	if !partLost.Load() || !completionLost.Load() || !downloadBroken.Load() {
		t.Error("a fault was not injected")
	}
	if left := s.expect(location, "full")[0].Name; left == good {
		t.Error("the old backup is left")
	}
	_, err := s.client.StatObject(t.Context(), bucket, old, minio.StatObjectOptions{})
	if minio.ToErrorResponse(err).Code != minio.NoSuchKey {
		t.Errorf("the object without a manifest: %v", err)
	}
	page, err := s.client.ListMultipartUploads(t.Context(), bucket, "p/", "", "", "/", 100)
	must.Succeed(t, err)
	uploads := map[string]bool{}
	for _, u := range page.Uploads {
		uploads[u.Key] = true
	}
	// That of the killed command is so recent that it might still be running.
	if uploads[old] || !uploads["p/another program's"] || len(uploads) != 2 {
		t.Errorf("these uploads are left: %v", uploads)
	}
	s.run("restore", "-check", location)
}

func TestS3Environment(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	list := []string{"backup", "list", "s3://" + bucket}
	s.with("AWS_ENDPOINT_URL=http://127.0.0.1:1", "AWS_ENDPOINT_URL_S3=http://"+s.address,
		"AWS_REGION=us-east-1").run(list...)
	s.with("AWS_ENDPOINT_URL="+s.address).fails("want https://HOST", list...)
	s.with("AWS_CA_BUNDLE=").fails("$AWS_CA_BUNDLE names", list...)
	s.with("AWS_SECRET_ACCESS_KEY=wrong").fails("SignatureDoesNotMatch", list...)
	s.with("AWS_SECRET_ACCESS_KEY=").fails("its secret is missing", list...)
	s.fails("NoSuchBucket", "backup", "list", "s3://absent/")

	keyless := s.with("AWS_ACCESS_KEY_ID=", "AWS_SECRET_ACCESS_KEY=")
	file := filepath.Join(t.TempDir(), "file")
	keyless.fails("none found", list...)
	must.Succeed(t, os.WriteFile(file, fmt.Appendf(nil, "[job]\naws_access_key_id = %s\naws_secret_access_key = %s\n",
		accessKey, secretKey), 0o600))
	keyless.with("AWS_SHARED_CREDENTIALS_FILE="+file, "AWS_PROFILE=job").run(list...)
	keyless.with("AWS_SHARED_CREDENTIALS_FILE="+file, "AWS_PROFILE=absent").fails("shared credentials file", list...)

	// Neither server has a security token service.
	must.Succeed(t, os.WriteFile(file, []byte("token-of-the-pod"), 0o600))
	sts := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.FormValue("WebIdentityToken") != "token-of-the-pod" || r.FormValue("RoleArn") != "role" {
			w.WriteHeader(http.StatusForbidden)
			return
		}
		fmt.Fprintf(w,
			`<AssumeRoleWithWebIdentityResponse xmlns="https://sts.amazonaws.com/doc/2011-06-15/"><AssumeRoleWithWebIdentityResult><Credentials>
			<AccessKeyId>%s</AccessKeyId><SecretAccessKey>%s</SecretAccessKey><Expiration>2100-01-01T00:00:00Z</Expiration>
			</Credentials></AssumeRoleWithWebIdentityResult></AssumeRoleWithWebIdentityResponse>`, accessKey, secretKey)
	}))
	defer sts.Close()
	pod := keyless.with("AWS_WEB_IDENTITY_TOKEN_FILE="+file, "AWS_ENDPOINT_URL_STS="+sts.URL)
	pod.with("AWS_ROLE_ARN=role").run(list...)
	pod.with("AWS_ROLE_ARN=another").fails("web identity", list...)
}
