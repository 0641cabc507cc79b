package cutoff

import (
	"bytes"
	"context"
	"database/sql/driver"
	"io"
	"log/slog"
	"net"
	"strings"
	"testing"
)

type socketConn struct {
	driver.Conn
	socket net.Conn
}

type wrapper struct{ driver.Conn }

// cutOff cuts the connection, and returns the log.
func cutOff(conn any) string {
	var log bytes.Buffer
	lifetime, end := context.WithCancel(context.Background())
	end()

	stop := Watch(With(context.Background(), lifetime, slog.New(slog.NewTextHandler(&log, nil))), conn)
	stop()
	return log.String()
}

func TestTheSocketBehindAWrapperIsClosed(t *testing.T) {
	socket, server := net.Pipe()

	if log := cutOff(&wrapper{&socketConn{socket: socket}}); log != "" {
		t.Fatal(log)
	}

	if _, err := server.Read(make([]byte, 1)); err != io.EOF {
		t.Fatalf("got %v, want the end of the connection", err)
	}
}

func TestAFailureToCutIsLogged(t *testing.T) {
	if log := cutOff(&wrapper{}); !strings.Contains(log, "set the driver's read timeout") {
		t.Fatalf("the log is %q", log)
	}
}
