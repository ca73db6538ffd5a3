package console

import (
	"compress/gzip"
	"encoding/json"
	"errors"
	"net/http"
	"time"
)

// stream lets serve send server-sent events to a page, until it returns. Send fails when the
// browser has disconnected.
func (c *Console) stream(w http.ResponseWriter, r *http.Request, serve func(send func(event string, data any) error)) {
	select {
	case c.streams <- struct{}{}:
		defer func() { <-c.streams }()
	default:
		writeError(w, http.StatusServiceUnavailable, "too many open consoles")
		return
	}
	control := http.NewResponseController(w)
	// The server's own timeouts are for short requests.
	if err := control.SetReadDeadline(time.Time{}); err != nil {
		writeError(w, http.StatusInternalServerError, "this connection does not support streaming: "+err.Error())
		return
	}
	out := &packed{w: w, flush: control.Flush, unpacked: !acceptsGzip(r)}
	defer out.close()
	serve(func(event string, data any) error {
		text, err := json.Marshal(data)
		if err == nil {
			err = control.SetWriteDeadline(time.Now().Add(writeTimeout))
		}
		if err == nil {
			err = out.send(append(append([]byte("event: "+event+"\ndata: "), text...), "\n\n"...))
		}
		return err
	})
}

// packed compresses events. The header of the response is sent with the first one, so that
// serve can reject before that.
type packed struct {
	w        http.ResponseWriter
	flush    func() error
	unpacked bool         // the browser does not support compression
	zip      *gzip.Writer // nil before the first event
}

func (p *packed) send(event []byte) error {
	p.w.Header().Set("Content-Type", "text/event-stream")
	if p.unpacked {
		_, err := p.w.Write(event)
		return errors.Join(err, p.flush())
	}
	if p.zip == nil {
		p.w.Header().Set("Content-Encoding", "gzip")
		p.zip = gzip.NewWriter(p.w)
	}
	_, err := p.zip.Write(event)
	return errors.Join(err, p.zip.Flush(), p.flush())
}

func (p *packed) close() {
	if p.zip != nil {
		_ = p.zip.Close() // it fails only if the browser is gone
	}
}
