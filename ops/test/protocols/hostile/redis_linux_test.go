//go:build hostile

package hostile

import (
	"context"
	"fmt"
	"io"
	"net"
	"strings"

	"github.com/redis/go-redis/v9"
)

type redisProtocol struct{}

func (redisProtocol) signIn(_ context.Context, conn net.Conn, token string) {
	if token != "" {
		fmt.Fprintf(conn, "AUTH %s\r\n", token)
	}
	io.WriteString(conn, "GET absent\r\n")
}

func (p redisProtocol) upload(ctx context.Context, conn net.Conn, token string) {
	p.signIn(ctx, conn, token)
	fmt.Fprintf(conn, "*3\r\n$3\r\nSET\r\n$6\r\nupload\r\n$%d\r\n", len(uploaded))
	conn.Write(uploaded)
}

// each repeats a text with the name of a large value.
func each(format string, count int) string {
	var all strings.Builder
	for i := range count {
		fmt.Fprintf(&all, format, largeKey(i))
	}
	return all.String()
}

func (p redisProtocol) readEach(ctx context.Context, conn net.Conn, token string) {
	p.signIn(ctx, conn, token)
	io.WriteString(conn, each("GET %s\r\n", manyReads))
}

func (p redisProtocol) readAll(ctx context.Context, conn net.Conn, token string) {
	p.signIn(ctx, conn, token)
	io.WriteString(conn, "MGET"+each(" %s", manyReads)+"\r\nMULTI\r\n"+each("GET %s\r\n", manyReads)+"EXEC\r\n")
}

// watch keeps a transaction open, because Redis has no streams here.
func (p redisProtocol) watch(ctx context.Context, conn net.Conn, token string) {
	p.signIn(ctx, conn, token)
	io.WriteString(conn, "WATCH"+each(" %s", largeKeys)+"\r\nMULTI\r\n")
	for i := range manyReads {
		fmt.Fprintf(conn, "*3\r\n$3\r\nSET\r\n$7\r\n%s\r\n$%d\r\n%s\r\n", largeKey(i), 28<<10, uploaded[:28<<10])
	}
}

func (redisProtocol) connect(address, token string) (client, func(), error) {
	pool := redis.NewClient(&redis.Options{
		Addr: address, Password: token, MaxRetries: -1, DialTimeout: patience, ReadTimeout: patience,
	})
	conn := pool.Conn()
	return redisClient{conn}, func() { conn.Close(); pool.Close() }, nil
}

type redisClient struct{ conn *redis.Conn }

func (c redisClient) put(ctx context.Context, key string, value []byte) error {
	return c.conn.Set(ctx, key, value, 0).Err()
}

func (c redisClient) get(ctx context.Context, key string) ([]byte, error) {
	return c.conn.Get(ctx, key).Bytes()
}
