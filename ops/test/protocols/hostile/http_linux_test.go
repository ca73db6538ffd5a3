//go:build hostile

package hostile

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
)

type httpProtocol struct{}

// request sends the header of a request for the tenant "bad".
func (httpProtocol) request(conn net.Conn, token, method, path string, body int) {
	if token != "" {
		token = "Authorization: Bearer " + token + "\r\n"
	}
	fmt.Fprintf(conn, "%s /v1/tenants/bad/%s HTTP/1.1\r\nHost: localhost\r\n%sContent-Length: %d\r\n\r\n",
		method, path, token, body)
}

func (p httpProtocol) signIn(_ context.Context, conn net.Conn, token string) {
	p.request(conn, token, http.MethodGet, "keys/absent", 0)
}

func (p httpProtocol) upload(_ context.Context, conn net.Conn, token string) {
	p.request(conn, token, http.MethodPut, "keys/upload", len(uploaded))
	conn.Write(uploaded)
}

func (p httpProtocol) readEach(_ context.Context, conn net.Conn, token string) {
	for i := range manyReads {
		p.request(conn, token, http.MethodGet, "keys/"+largeKey(i), 0)
	}
}

func (p httpProtocol) readAll(_ context.Context, conn net.Conn, token string) {
	for range manyReads / largeKeys {
		p.request(conn, token, http.MethodGet, "keys?include_values=true", 0)
	}
}

func (p httpProtocol) watch(_ context.Context, conn net.Conn, token string) {
	p.request(conn, token, http.MethodGet, "watch?include_values=true", 0)
}

// connect avoids http.Transport, which would replace a connection that was closed.
func (httpProtocol) connect(address, token string) (client, func(), error) {
	conn, err := net.Dial("tcp", address)
	if err != nil {
		return nil, nil, err
	}
	return httpClient{conn, bufio.NewReader(conn), token}, func() { conn.Close() }, nil
}

type httpClient struct {
	conn  net.Conn
	in    *bufio.Reader
	token string
}

func (c httpClient) do(ctx context.Context, method, key string, body []byte) ([]byte, error) {
	request, err := http.NewRequestWithContext(ctx, method, "http://localhost/v1/tenants/good/keys/"+key,
		bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	request.Header.Set("Authorization", "Bearer "+c.token)
	defer context.AfterFunc(ctx, func() { c.conn.Close() })()
	if err := request.Write(c.conn); err != nil {
		return nil, err
	}
	response, err := http.ReadResponse(c.in, request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	if body, err = io.ReadAll(response.Body); err == nil && response.StatusCode >= http.StatusMultipleChoices {
		err = fmt.Errorf("%s: %s", response.Status, body)
	}
	return body, err
}

func (c httpClient) put(ctx context.Context, key string, value []byte) error {
	_, err := c.do(ctx, http.MethodPut, key, value)
	return err
}

func (c httpClient) get(ctx context.Context, key string) ([]byte, error) {
	return c.do(ctx, http.MethodGet, key, nil)
}
