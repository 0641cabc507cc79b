package cutoff

// database/sql has no way to end a step that ignores its context, such as MySQL's commit. So this file finds the
// driver's socket. It uses reflection, because the module imports no driver.

import (
	"context"
	"database/sql/driver"
	"errors"
	"fmt"
	"net"
	"reflect"
	"time"
)

const (
	// cancelWaitMax limits a cancel request, because the server may be silent.
	cancelWaitMax = 2 * time.Second
	// wrappersMax limits the search through drivers that wrap another, as those for tracing do.
	wrappersMax = 4
)

// pgConn is the part of pgx's pgconn.PgConn that cuts a connection.
type pgConn interface {
	CancelRequest(context.Context) error
	Conn() net.Conn
}

// cut takes a connection of pgx, or a [driver.Conn].
func cut(conn any) error {
	inner := conn
	for range wrappersMax {
		if postgres, ok := follow(inner, "Conn", "PgConn").(pgConn); ok {
			return cancelAndClose(postgres)
		}
		if socket := fieldOf[net.Conn](inner); socket != nil {
			return closeSocket(socket)
		}
		inner = fieldOf[driver.Conn](inner)
	}
	return fmt.Errorf("the socket of a %T is unknown: set the driver's read timeout", conn)
}

// cancelAndClose sends a cancel request, because PostgreSQL does not notice a closed socket while a statement waits.
// The request comes first, because a pooler cannot route it for a client that has gone.
func cancelAndClose(conn pgConn) error {
	ctx, cancel := context.WithTimeout(context.Background(), cancelWaitMax)
	defer cancel()

	// pgx reports no error if the server has not acknowledged the request.
	err := conn.CancelRequest(ctx)
	if err == nil {
		err = ctx.Err()
	}
	if err != nil {
		err = fmt.Errorf("the cancel request failed: %w", err)
	}
	return errors.Join(err, closeSocket(conn.Conn()))
}

func closeSocket(socket net.Conn) error {
	// The driver may have been faster.
	if err := socket.Close(); !errors.Is(err, net.ErrClosed) {
		return err
	}
	return nil
}

// follow calls each of the getters on the result of the previous one, and skips those that do not exist.
func follow(value any, getters ...string) any {
	for _, name := range getters {
		if value == nil {
			return nil
		}

		method := reflect.ValueOf(value).MethodByName(name)
		if method.IsValid() && method.Type().NumIn() == 0 && method.Type().NumOut() == 1 {
			value = method.Call(nil)[0].Interface()
		}
	}
	return value
}

// fieldOf returns the first field of type T, exported or not, in the struct to which pointer points. T is an interface.
func fieldOf[T any](pointer any) (found T) {
	value := reflect.ValueOf(pointer)
	if value.Kind() != reflect.Pointer || value.Elem().Kind() != reflect.Struct {
		return found
	}

	for _, field := range value.Elem().Fields() {
		if field.Type() == reflect.TypeFor[T]() {
			return *(*T)(field.Addr().UnsafePointer())
		}
	}
	return found
}
