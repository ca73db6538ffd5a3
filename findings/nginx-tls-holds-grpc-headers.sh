#!/usr/bin/env bash
# nginx 1.22.0 with grpc_pass holds back a response's headers until its first message, but only with TLS.
#
# A gRPC server may send its headers at once, so that a client knows that its stream was accepted. On a
# listener without TLS, they reach the client. On one with TLS, they arrive with the first message. So a
# client that waits for them before it sends works in a trial without TLS, and times out in production.
# nginx 1.31.1 passes them at once on both.
#
# Needs micromamba, Go 1.24 or newer, openssl and the network.
set -euo pipefail
dir=$(mktemp -d)
trap 'kill "${server:-}" 2>/dev/null || true; rm -rf "$dir"' EXIT
cd "$dir"
openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=localhost -addext subjectAltName=DNS:localhost -keyout key.pem -out cert.pem 2>/dev/null
cat >nginx.conf <<END
user $(id -un) $(id -gn); daemon off; master_process off; pid $dir/pid; error_log stderr;
events {}
http {
	access_log off;
	ssl_certificate $dir/cert.pem; ssl_certificate_key $dir/key.pem;
	server {
		listen unix:$dir/http.sock http2; listen unix:$dir/https.sock ssl http2;
		location / { grpc_pass unix:$dir/upstream.sock; }
	}
}
END
cat >main.go <<'END'
package main

import (
	"context"
	"fmt"
	"log"
	"net"
	"net/http"
	"sync/atomic"
	"time"
)

func main() {
	var h2 http.Protocols
	h2.SetHTTP2(true)
	h2.SetUnencryptedHTTP2(true)
	listener, err := net.Listen("unix", "upstream.sock")
	if err != nil {
		log.Fatal(err)
	}
	var sent atomic.Bool
	go (&http.Server{Protocols: &h2, Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/grpc")
		w.(http.Flusher).Flush()
		time.Sleep(2 * time.Second)
		sent.Store(true)
		w.Write(make([]byte, 5)) // an empty message
	})}).Serve(listener)
	for _, scheme := range []string{"http", "https"} {
		sent.Store(false)
		client := http.Client{Transport: &http.Transport{Protocols: &h2, DialContext: func(context.Context, string, string) (net.Conn, error) {
			return net.Dial("unix", scheme+".sock")
		}}}
		response, err := client.Post(scheme+"://localhost/s/m", "application/grpc", nil)
		if err != nil {
			log.Fatal(err)
		}
		fmt.Printf("%s: %d, before the message: %t; ", scheme, response.StatusCode, !sent.Load())
		response.Body.Read(make([]byte, 5))
	}
}
END
check() { # VERSION EARLY-WITH-TLS
	micromamba create -q -y -p "$dir/$1" -c conda-forge "nginx=$1" >/dev/null
	rm -f ./*.sock
	"$1/bin/nginx" -e stderr -c "$dir/nginx.conf" 2>/dev/null &
	server=$!
	while [ ! -S https.sock ]; do kill -0 "$server"; sleep 0.1; done
	got=$(SSL_CERT_FILE=cert.pem go run main.go)
	kill "$server" && wait "$server"
	want="http: 200, before the message: true; https: 200, before the message: $2; "
	echo "$1: $got"
	[ "$got" = "$want" ] || { echo "want: $want"; exit 1; }
}
check 1.22.0 false
check 1.31.1 true
