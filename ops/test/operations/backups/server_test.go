//go:build ci || soak

package backups

import (
	"bytes"
	"encoding/pem"
	"flag"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

var serverProgram = flag.String("s3", "rclone", "the S3 server: rclone, or weed for SeaweedFS")

const bucket, accessKey, secretKey = "backups", "nightly", "nightly-secret"

// interceptor sees a request before the server does. It calls next to pass it on.
type interceptor func(w http.ResponseWriter, r *http.Request, next http.Handler)

// server is an S3 server with a bucket, behind a proxy with TLS that injects faults.
type server struct {
	shell   // has its variables
	client  *minio.Core
	address string
	args    []string
	process *exec.Cmd

	interceptor atomic.Pointer[interceptor]
}

func startServer(t *testing.T) *server {
	if _, err := exec.LookPath(*serverProgram); err != nil && os.Getenv("CI") == "true" {
		t.Fatal(err)
	} else if err != nil {
		t.Skipf("NOT CHECKED: %v (conda-forge has rclone and seaweedfs)", err)
	}
	s := &server{address: harness.FreeAddress(t)}
	dir := t.TempDir()
	s.args = []string{
		"serve", "s3", dir, "--addr", s.address, "--auth-key", accessKey + "," + secretKey, "--config", "",
	}
	if filepath.Base(*serverProgram) == "weed" {
		s.args = seaweedArguments(t, dir, s.address)
	}
	forward := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: s.address})
	forward.ErrorHandler = func(http.ResponseWriter, *http.Request, error) { panic(http.ErrAbortHandler) }
	forward.ErrorLog = log.New(io.Discard, "", 0)
	proxy := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		(*s.interceptor.Load())(w, r, forward)
	}))
	s.intercept(nil)
	proxy.Config.ErrorLog = forward.ErrorLog
	proxy.StartTLS()
	t.Cleanup(proxy.Close)
	ca := filepath.Join(t.TempDir(), "ca.pem")
	must.Succeed(t, os.WriteFile(ca,
		pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: proxy.Certificate().Raw}), 0o600))
	s.shell = shell{
		t, []string{
			"AWS_ENDPOINT_URL=" + proxy.URL, "AWS_CA_BUNDLE=" + ca, "AWS_ACCESS_KEY_ID=" + accessKey,
			"AWS_SECRET_ACCESS_KEY=" + secretKey,
		},
	}

	var err error
	s.client, err = minio.NewCore(s.address, &minio.Options{
		Creds: credentials.NewStaticV4(accessKey, secretKey, ""), Region: "us-east-1", MaxRetries: 1,
	})
	must.Succeed(t, err)
	s.start()
	return s
}

func seaweedArguments(t *testing.T, dir, address string) []string {
	config := filepath.Join(dir, "s3.json")
	must.Succeed(t, os.WriteFile(config, fmt.Appendf(nil,
		`{"identities": [{"name": "test", "credentials": [{"accessKey": %q, "secretKey": %q}], "actions": ["Admin"]}]}`,
		accessKey, secretKey), 0o600))
	_, port := harness.SplitAddress(t, address)
	args := []string{
		"server", "-ip=127.0.0.1", "-dir=" + dir, "-volume.max=100", "-master.volumeSizeLimitMB=256", "-s3",
		"-s3.config=" + config, "-s3.port.iceberg=0", fmt.Sprint("-s3.port=", port),
	}
	for _, name := range []string{
		"master.port", "master.port.grpc", "volume.port", "volume.port.grpc", "filer.port",
		"filer.port.grpc", "s3.port.grpc",
	} {
		_, port := harness.SplitAddress(t, harness.FreeAddress(t))
		args = append(args, fmt.Sprintf("-%s=%d", name, port))
	}
	return args
}

// start starts the server on its data, and waits until it stores objects.
func (s *server) start() {
	cmd := exec.CommandContext(s.Context(), *serverProgram, s.args...)
	cmd.Dir = s.TempDir()
	must.Succeed(s.T, cmd.Start())
	s.process = cmd
	s.Cleanup(func() { cmd.Wait() })
	harness.Eventually(s.T, 3*harness.StartTimeout, func() error {
		s.client.MakeBucket(s.Context(), bucket, minio.MakeBucketOptions{}) // it exists after a restart
		return s.put("up", []byte("yes"))
	})
}

func (s *server) put(key string, data []byte) error {
	_, err := s.client.Client.PutObject(s.Context(), bucket, key, bytes.NewReader(data), int64(len(data)),
		minio.PutObjectOptions{})
	return err
}

func (s *server) get(key string) []byte {
	body, _, _, err := s.client.GetObject(s.Context(), bucket, key, minio.GetObjectOptions{})
	must.Succeed(s.T, err)
	defer body.Close()
	data, err := io.ReadAll(body)
	must.Succeed(s.T, err)
	return data
}

// intercept sets the fault of the proxy; nil: none.
func (s *server) intercept(i interceptor) {
	if i == nil {
		i = func(w http.ResponseWriter, r *http.Request, next http.Handler) { next.ServeHTTP(w, r) }
	}
	s.interceptor.Store(&i)
}

// midway reports whether a request sends the second part of a backup, or all of a small one.
func midway(r *http.Request) bool {
	return r.Method == http.MethodPut && r.URL.Query().Get("partNumber") != "1"
}

// killMidway runs a backup, and kills it during its upload.
func (s *server) killMidway(cmd *exec.Cmd) {
	reached := make(chan struct{})
	reach := sync.OnceFunc(func() { close(reached) })
	s.intercept(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if !midway(r) {
			next.ServeHTTP(w, r)
			return
		}
		reach()
		stall(r)
	})
	defer s.intercept(nil)
	must.Succeed(s.T, cmd.Start())
	ended := make(chan error, 1)
	go func() { ended <- cmd.Wait() }()
	select {
	case <-reached:
		must.Succeed(s.T, cmd.Process.Kill())
		<-ended
	case err := <-ended:
		s.Fatalf("the backup has ended before its upload: %v", err)
	}
}

// stall does not respond, until the client gives up.
func stall(r *http.Request) {
	io.Copy(io.Discard, r.Body)
	<-r.Context().Done()
}
